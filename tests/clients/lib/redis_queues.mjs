// BullMQ and Bee-Queue with their default options. Producers and workers use different API nodes.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import Bee from "bee-queue";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";
import { Cluster, Redis } from "ioredis";
import { run } from "./suite.mjs";

const host = "127.0.0.1";
const port = Number(process.env.REDIS_PORT);
const discovery = [0, 1].map((node) => ({ host, port: port + 10 + node }));
const on = (node) => ({ connection: { host, port: port + node } });
const range = (length) => Array.from({ length }, (_, n) => n);
const close = (...users) => Promise.all(users.map((user) => user.close()));
const kill = (node) => execFileSync("scripts/cluster", ["--dir", process.env.CLUSTER_DIR, "kill", node]);

async function until(condition) {
    while (!(await condition())) await sleep(100);
}

await run({
    async bullmq_orders_delays_and_retries_jobs() {
        const [queue, events, started] = [new Queue("kinds", on(0)), new QueueEvents("kinds", on(0)), []];
        await events.waitUntilReady();
        const jobs = await queue.addBulk([
            { name: "delayed", data: 1, opts: { delay: 2000 } },
            { name: "low", data: 2, opts: { priority: 9 } },
            { name: "high", data: 3, opts: { priority: 1 } },
            { name: "flaky", data: 4, opts: { attempts: 2 } },
        ]);
        const worker = new Worker("kinds", async (job) => {
            started.push(job.name);
            if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("once");
            return job.data * 2;
        }, on(1));
        assert.deepEqual(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), [2, 4, 6, 8]);
        assert.deepEqual(started, ["flaky", "flaky", "high", "low", "delayed"]);
        await queue.upsertJobScheduler("often", { every: 200 }, { name: "repeated", data: 0 });
        await until(() => started.filter((name) => name === "repeated").length >= 3);
        await close(worker, events);
        await queue.obliterate();
        assert.equal(await queue.getJobCountByTypes(), 0);
        await queue.close();
    },
    async bullmq_runs_flows_with_a_cluster_client() {
        const options = { connection: new Cluster(discovery, { redisOptions: { maxRetriesPerRequest: null } }), prefix: "{f}" };
        const events = new QueueEvents("sums", options);
        await events.waitUntilReady();
        const sum = async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, job.data.n);
        const worker = new Worker("sums", sum, options);
        const node = (n, children) => ({ name: "sum", queueName: "sums", data: { n }, children });
        const { job } = await new FlowProducer(options).add(node(1000, range(20).map((n) => node(n))));
        assert.equal(await job.waitUntilFinished(events), 1190);
        await close(worker, events);
        options.connection.disconnect();
    },
    async bee_queue_returns_results() {
        const [producer, worker] = [0, 1].map((node) => new Bee("bee", { redis: on(node).connection }));
        await producer.ready();
        const jobs = range(200).map((n) => producer.createJob({ n }));
        const results = Promise.all(jobs.map((job) => once(job, "succeeded")));
        await producer.saveAll(jobs);
        worker.process(8, async (job) => job.data.n * 2);
        assert.deepEqual((await results).flat(), range(200).map((n) => n * 2));
        await close(producer, worker);
    },
    // A client repeats a command whose reply it lost. Jobs have IDs, which makes adding them idempotent.
    async bullmq_loses_no_job_when_nodes_are_killed() {
        const total = Number(process.env.JOBS ?? 100_000);
        // Half of the clients ask each Sentinel first.
        const sentinels = (n) => (n % 2 ? [...discovery].reverse() : discovery);
        const options = (n) => ({ connection: { sentinels: sentinels(n), name: "mymaster" } });
        const [queue, runs] = [new Queue("kept", options(0)), new Map()];
        const count = async (job) => void runs.set(job.data, (runs.get(job.data) ?? 0) + 1);
        const workers = range(16).map((n) => new Worker("kept", count, options(n)));
        const isSpread = process.env.TWOFOLD_REDIS_SENTINEL_MASTER === "own";
        for (const n of [0, 1]) {
            const client = new Redis(options(n).connection);
            assert.match(await client.info("server"), new RegExp(`tcp_port:${port + (isSpread ? n : 0)}\r`));
            client.disconnect();
        }
        for (const user of [queue, ...workers]) user.on("error", () => {});
        const produced = Promise.all(range(16).map(async (first) => {
            for (let n = first; n < total; n += 16) await queue.add("job", n, { jobId: `job${n}` });
        }));
        await until(() => runs.size > total / 10);
        kill("data1");
        await until(() => runs.size > total / 4);
        kill("api1");
        await produced;
        await until(async () => (await queue.getJobCountByTypes("waiting", "active")) === 0);
        assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: total, failed: 0 });
        assert.equal(runs.size, total);
        console.log(`${[...runs.values()].filter((times) => times > 1).length} of ${total} jobs ran again`);
    },
});
