// Measures how many jobs per second 16 BullMQ workers complete, on each of the given ports in turn.
//
//     npm install --no-save bullmq@6.9.0 ioredis@6.2.0
//     node bench/bullmq.mjs ROUNDS JOBS PORT...
//
// Sixteen producers add empty jobs one at a time while the workers run. The servers' data is deleted.

import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";

const CLIENTS = 16;
const [rounds, jobs, ...ports] = process.argv.slice(2).map(Number);
const each = (make) => Array.from({ length: CLIENTS }, (_, n) => make(n));

async function measure(port) {
    const [options, redis] = [{ connection: { host: "127.0.0.1", port } }, new Redis(port, "127.0.0.1")];
    await redis.flushall();
    redis.disconnect();
    const queue = new Queue("bench", options);
    const workers = each(() => new Worker("bench", async () => {}, options));
    await Promise.all([queue, ...workers].map((user) => user.waitUntilReady()));
    let completed = 0;
    const finished = new Promise((resolve) => {
        for (const worker of workers) worker.on("completed", () => ++completed === jobs && resolve());
    });
    const start = performance.now();
    await Promise.all(each(async (first) => {
        for (let n = first; n < jobs; n += CLIENTS) await queue.add("job", { n });
    }));
    await finished;
    const seconds = (performance.now() - start) / 1000;
    await Promise.all([queue, ...workers].map((user) => user.close()));
    return Math.round(jobs / seconds);
}

for (let round = 0; round < rounds; round++) {
    for (const port of ports) console.log(`port ${port}: ${await measure(port)} jobs/s`);
}
