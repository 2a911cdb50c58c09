// Asks the agent at $OFREP_ENDPOINT through the SDK, and flagd's evaluator on the same definitions.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { FlagdCore } from '@openfeature/flagd-core';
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

const [flagd, users] = [new FlagdCore(), 1000];
flagd.setConfigurations(readFileSync(process.argv[2], 'utf8'));
for (let user = 0; user < users; user++) {
  const email = `zoe${user}@example.${user % 10 ? 'org' : 'com'}`;
  const context = { targetingKey: `user-${user}`, email, version: `1.${user % 20}.0` };
  for (const [kind, flag, fallback] of [['Boolean', 'checkout', false], ['String', 'colour', ''], ['Number', 'limit', -1]]) {
    const ours = await client[`get${kind}Details`](flag, fallback, context);
    const theirs = flagd[`resolve${kind}Evaluation`](flag, fallback, context);
    assert.deepEqual([ours.value, ours.variant, ours.reason], [theirs.value, theirs.variant, theirs.reason]);
  }
}
console.log(`JavaScript: the SDK works, and ${3 * users} answers are flagd's`);
