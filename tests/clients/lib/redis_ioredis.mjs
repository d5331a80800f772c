// ioredis with its default options, on two API nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import Redis from "ioredis";
import { run } from "./suite.mjs";

const connect = (node) => new Redis(Number(process.env.REDIS_PORT) + node, "127.0.0.1");
const redis = connect(0);

await run({
    async ioredis_pipelines_and_transactions() {
        assert.deepEqual(await redis.pipeline().set("io:a", 1).incr("io:a").exec(), [[null, "OK"], [null, 2]]);
        await redis.watch("io:a");
        assert.deepEqual(await redis.multi().hset("io:h", { f: 1 }).hgetall("io:h").exec(), [[null, 1], [null, { f: "1" }]]);
        assert.deepEqual((await redis.scanStream({ match: "io:*" }).toArray()).flat().sort(), ["io:a", "io:h"]);
    },
    async ioredis_scripts() {
        redis.defineCommand("add", { numberOfKeys: 1, lua: "return redis.call('incrby', KEYS[1], ARGV[1])" });
        assert.deepEqual([await redis.add("io:n", 2), await redis.add("io:n", 3)], [2, 5]);
    },
    async ioredis_waits_on_another_node() {
        const other = connect(1);
        assert.deepEqual(await Promise.all([other.brpop("io:q", 60), redis.lpush("io:q", "job")]), [["io:q", "job"], 1]);
        await other.subscribe("io:c");
        assert.deepEqual(await Promise.all([once(other, "message"), redis.publish("io:c", "hi")]), [["io:c", "hi"], 1]);
    },
});
