// Asks the agent at $OFREP_ENDPOINT through the SDK.
import assert from 'node:assert/strict';
import { OFREPProvider } from '@openfeature/ofrep-provider';
import { OpenFeature } from '@openfeature/server-sdk';

await OpenFeature.setProviderAndWait(new OFREPProvider({ baseUrl: process.env.OFREP_ENDPOINT }));
const client = OpenFeature.getClient();
const staff = { targetingKey: 'ada', email: 'ada@example.com', version: '1.9.0' };
assert.equal((await client.getBooleanDetails('checkout', false, staff)).reason, 'TARGETING_MATCH');
assert.equal((await client.getStringDetails('colour', '', staff)).flagMetadata.team, 'shop');
assert.equal(await client.getNumberValue('limit', -1, staff), 0);
assert.deepEqual(await client.getObjectValue('layout', {}, staff), { columns: 3 });
assert.equal(await client.getBooleanValue('killed', true, staff), false);
assert.equal(await client.getBooleanValue('disabled', true, staff), true);
assert.equal((await client.getBooleanDetails('absent', true, staff)).errorCode, 'FLAG_NOT_FOUND');
console.log('JavaScript: the SDK works');
