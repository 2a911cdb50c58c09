# The shop's Compose project, and what it should have. That is kept at the desk, in `expected` and `answers`.

shop_url=http://web-1/cgi-bin/shop

# shop PATH [OPTION OF curl]...
shop() { curl --fail-with-body -sS --max-time 60 --header Expect: "$shop_url/$1" "${@:2}"; }

shop_write() {
    image_push postgres:17
    image_push web:1
    rm -rf shop expected
    mkdir -p shop expected/files
    : >answers
    : >expected/orders
    echo 'DB_PASSWORD=hunter2hunter2' >shop/.env
    cat >shop/compose.yaml <<END
name: shop
services:
  web:
    image: $registry/web:1
    environment:
      DATABASE_URL: postgres://shop:\${DB_PASSWORD}@db/shop
      VERSION: "1"
    ports: ["80:8000"]
    x-swell: { from: everyone }
    volumes:
      - uploads:/files/uploads
      - ./invoices:/files/invoices
      - media:/files/media
    depends_on: { db: { condition: service_healthy } }
    restart: unless-stopped
  db:
    image: $registry/postgres:17
    container_name: shop-database
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: \${DB_PASSWORD}
      REVISION: "1"
    volumes: ["rows:/var/lib/postgresql/data"]
    healthcheck: { test: pg_isready -h 127.0.0.1 -U shop, interval: 5s }
    restart: always
volumes:
  rows:
  uploads:
  media: { external: true }
END
}

# shop_set VARIABLE VALUE
shop_set() { sed -i "s/^\( *$1:\) .*/\1 \"$2\"/" shop/compose.yaml; }

# Sends it 1,000 more orders, and more files for each volume.
shop_fill() {
    local first folder
    first=$(($(wc -l <expected/orders) + 1))
    rm -rf batch
    for folder in batch/files/{uploads,invoices,media}/$first; do
        mkdir -p "$folder"
        head -c 300K /dev/urandom >"$folder/photo of a café.jpg"
        : >"$folder/.empty"
    done
    seq -f "%.0f,item $RANDOM" "$first" $((first + 999)) >batch/orders
    tar -C batch/files -cf batch/files.tar {uploads,invoices,media}/"$first"
    quietly shop order --data-binary @batch/orders
    cat batch/orders >>expected/orders
    quietly shop upload --data-binary @batch/files.tar
    cp -a batch/files expected/
}

visits_start() { client_start "$shop_url/visit" "${1:-0.5}"; }

# lost_visits rows|file: prints the times of those that were answered, and are not there.
lost_visits() { shop "visits-in-$1" | sort | comm -13 - <(cut -d ' ' -f 1 answers | sort); }

shop_compare_filling() {
    within 300 shop orders
    diff expected/orders - <<<"$said" | head >&2 || fail "the rows differ"
    quietly shop files
    diff <(cd expected/files && find . -type f -exec sha256sum {} + | sort) <(sort <<<"$said") || fail "the files differ"
}

shop_compare() {
    local place
    shop_compare_filling
    for place in rows file; do
        quietly lost_visits $place
        [ -z "$said" ] || fail "visits are missing from the $place: $said"
    done
    echo "it has all $(wc -l <expected/orders) orders, $(find expected/files -type f | wc -l) files and $(wc -l <answers) visits"
}

# A service that can only read its files would pass a comparison.
shop_compare_and_fill() {
    shop_compare
    shop_fill
    shop_compare_filling
}

# database_check MACHINE
database_check() { quietly ssh "$1" docker exec shop-database pg_amcheck -U shop --install-missing --heapallindexed shop; }
