/* The progress of slot migrations and of a rebalance. */

const ENDED = ["success", "failed", "cancelled"];
const FAILURE_SHOWN_S = 600;

const progressRow = (title, done, detail) => el("li", {},
    el("span", {}, title), el("b", {}, done === null ? "" : percent(done)),
    el("progress", { max: 1, value: done, "aria-label": title }), el("small", {}, detail));

/** Returns the row of a CLUSTER BALANCE STATUS reply, or false if no rebalance is running. */
function rebalanceRow(status) {
    if (status instanceof Trouble || !["planning", "running", "paused"].includes(status.state))
        return false;
    const [moved, planned] = [status["bytes-moved"], status["bytes-planned"]];
    const title = `${status.automatic ? "Automatic rebalance" : "Rebalance"} by ${status.by}`;
    if (status.state === "planning" || !status["slots-planned"])
        return progressRow(title, null, status.message || "Measuring the load.");
    return progressRow(title + (status.state === "paused" ? " (paused)" : ""),
        Math.min(1, planned ? moved / planned : status["slots-moved"] / status["slots-planned"]),
        `${number(status["slots-moved"])} of ${several(status["slots-planned"], "slot")}, ` +
        `${bytes(moved)} of ${bytes(planned)}. ${status.message}`);
}

const rangesOf = job => job.slot_ranges.split(" ").filter(Boolean).map(range => range.split("-").map(Number));

function jobTitle(cluster, job) {
    const nameOf = id => cluster.shards.find(shard => shard.master.id === id)?.name.toLowerCase() || "another shard";
    return `${several(slotsIn(rangesOf(job)), "slot")} from ${nameOf(job.source_node)} to ${nameOf(job.target_node)}`;
}

/** A Valkey source does not tell the totals. */
const jobRow = (cluster, job) => progressRow(jobTitle(cluster, job),
    job.bytes_total ? Math.min(1, job.bytes_done / job.bytes_total) : null,
    job.bytes_total ? `${number(job.keys_done)} of ${several(job.keys_total, "key")}, ${bytes(job.bytes_done)} of ` +
        `${bytes(job.bytes_total)}.` : `${several(job.keys_done, "key")} so far.`);

/** Returns the rows to show and the slot ranges that are known to be moving. A node has the details only of its own
 * migrations. Other sources report a summary with their load. */
async function askMigrations(cluster, age) {
    const [reply, status] = await Promise.all([tryAsk(age, ["CLUSTER", "GETSLOTMIGRATIONS", "PROGRESS"]),
        tryAsk(age, ["CLUSTER", "BALANCE", "STATUS"])]);
    const jobs = reply instanceof Trouble ? [] : reply, running = jobs.filter(job => !ENDED.includes(job.state));
    const elsewhere = cluster.shards.filter(({ master }) => master["migrating-slots"] > 0 && master.id !== cluster.me &&
        !running.some(job => job.source_node === master.id || !job.source_node));
    const keyByKey = [...cluster.myLine.matchAll(/\[(\d+)-[<>]-/g)].map(found => [Number(found[1]), Number(found[1])]);
    const newest = jobs[0], now = (Date.now() + frame.ahead) / 1000;
    return {
        ranges: [...running.flatMap(rangesOf), ...keyByKey],
        rows: [rebalanceRow(status), ...running.map(job => jobRow(cluster, job)),
            ...elsewhere.map(({ name, master }) => progressRow(
                `${several(master["migrating-slots"], "slot")} from ${name.toLowerCase()}`,
                    master["migration-progress"],
                "The source's page has the details.")),
            keyByKey.length > 0 && progressRow(`${several(keyByKey.length, "slot")} moving key by key`, null,
                `Slot ${keyByKey[0][0]} is marked as migrating or importing on this node.`)].filter(Boolean),
        failure: newest?.state === "failed" && now - newest.last_update_time < FAILURE_SHOWN_S &&
            `The migration of ${jobTitle(cluster, newest)} failed: ${newest.message}`,
        trouble: [reply, status].find(r => r instanceof Trouble && r.kind === "right"),
    };
}

const progressList = rows => el("ul", { class: "progress" }, rows);
