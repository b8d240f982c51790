/* The Replicas view: replication lag. */

const LATE = 1; // lag in seconds that is highlighted
const SILENT_MS = 3000; // a replica acknowledges every second
let lastOffset = null; // of the master's stream: { at (ms), offset, rate (bytes/s) }

function streamRate(offset) {
    const at = Date.now(), old = lastOffset;
    if (!old || offset < old.offset || at - old.at > 20000)
        lastOffset = { at, offset, rate: null };
    else if (at - old.at >= 900)
        lastOffset = { at, offset, rate: (offset - old.offset) / (at - old.at) * 1000 };
    return lastOffset.rate;
}

const ageOf = replica => replica.lag_ms < 0 ? null : replica.lag_ms / 1000;
const isLate = replica => replica.state !== "online" || ageOf(replica) === null || ageOf(replica) >= LATE;
const isSilent = replica => replica.state === "online" && replica.ack_age_ms > SILENT_MS;
const ageText = age => age === null ? "unknown" : age < 0.001 ? "up to date" : duration(age);

/** Parses "10.0.0.3:6379=84,...": replicas that left, with the seconds since then. */
const goneIn = text => (text || "").split(",").filter(Boolean).map(entry => {
    const at = entry.lastIndexOf("=");
    return { name: entry.slice(0, at), seconds: Number(entry.slice(at + 1)) };
});

const goneText = gone => gone.map(g => `${g.name} disconnected ${duration(g.seconds)} ago and has not reconnected. `).join("");

function answerReplicas(replicas, writes, gone) {
    if (gone.length > 0) {
        const left = replicas.length - replicas.filter(isLate).length;
        return answer("bad", goneText(gone), replicas.length === 0 ? "No other replica is connected." :
            left === replicas.length ? `${left === 1 ? "The other one is" : `The other ${left} are`} up to date.` :
                `${left} of the other ${replicas.length} replicas are up to date.`);
    }
    const late = replicas.filter(isLate).sort((a, b) => ageOf(b) - ageOf(a)), worst = late[0];
    if (replicas.length === 0)
        return answer("note", "No replica is connected. If this server fails, any data that is not on disk is lost.");
    if (!worst) {
        const oldest = Math.max(...replicas.map(ageOf));
        return answer("good", replicas.length === 1 ? "The replica is " : `All ${replicas.length} replicas are `,
            oldest < 0.001 ? "up to date." : `at most ${duration(oldest)} behind.`);
    }
    if (worst.state !== "online")
        return answer("bad", `${worst.replica} is in a full sync and has no current data yet.`);
    const slow = writes !== null && !isSilent(worst) && worst.drain < writes && worst.lag_bytes > 0;
    return answer("bad", `${late.length} of ${replicas.length} ${late.length === 1 ? "is" : "are"} behind: `,
        `${worst.replica} by ${ageText(ageOf(worst))}`,
        isSilent(worst) && ", and it is not responding",
        slow && `. The lag is growing: it receives ${bytes(worst.drain)}/s, but the master writes ${bytes(writes)}/s`,
        ".");
}

const replicasTable = replicas => table("Replicas", [
    ["Replica", r => r.replica],
    ["State", r => isSilent(r) ? `no contact for ${duration(r.ack_age_ms / 1000)}` : r.state.replace(/_/g, " ")],
    ["Lag", r => ageText(ageOf(r)), "number"],
    ["Unacknowledged", r => bytes(r.lag_bytes), "number"],
    ["Unsent", r => bytes(r.unsent), "number"],
    ["Receive rate", r => isSilent(r) ? "none" : bytes(r.drain) + "/s", "number"],
], replicas);

async function showMaster(lag) {
    const gone = goneIn((await info(5000, "replication")).replicas_gone);
    const writes = streamRate(lag.offset), replicas = lag.replicas, said = answerReplicas(replicas, writes, gone);
    const away = writes > 0 && lag.backlog_size / writes;
    return [said,
        replicas.length > 0 && ages(said.textContent, replicas.map(r => ({
            name: r.replica, age: r.state === "online" ? ageOf(r) : null, bad: isLate(r),
            text: r.state === "online" ? ageText(ageOf(r)) : r.state.replace(/_/g, " "),
        }))),
        replicas.length > 0 && replicasTable(replicas),
        replicas.length > 0 && away && el("p", {}, `At ${bytes(writes)}/s of writes, a replica needs a full resync `,
            `if it is disconnected for more than ${duration(away)}. `, el("code", {}, "repl-backlog-size"),
            ` is ${bytes(lag.backlog_size)}.`),
    ];
}

async function showReplica(lag) {
    const now = await info(5000, "replication"), master = `${now.master_host}:${now.master_port}`;
    const age = lag.lag_ms < 0 ? null : lag.lag_ms / 1000, up = now.master_link_status === "up";
    const bad = !up || (age !== null && age >= LATE);
    const old = age === null ? "This replica's lag is unknown." :
        `This replica is at most ${duration(age)} behind its master.`;
    const said = answer(bad ? "bad" : age === null ? "note" : "good", !up && `The master ${master} is unreachable. `, old);
    return [said,
        ages(said.textContent, [{ name: "this replica", age, bad, text: ageText(age) }]),
        table("Link to the master", [["Metric", row => row[0]], ["Now", row => row[1]]], [
            ["Master", master], ["Link", lag.link.replace(/_/g, " ")], ["Offset", number(lag.offset)]]),
        lag.replicas.length > 0 && replicasTable(lag.replicas),
    ];
}

views.replicas = {
    title: "Replicas", question: "How far behind are the replicas?", ofOneNode: true, every: 1000,
    async show() {
        const lag = await ask(900, ["REPLICATION", "LAG"]);
        const cluster = frame.clustered && await askCluster(2000).catch(asTrouble);
        return [await (lag.role === "master" ? showMaster(lag) : showReplica(lag)),
            cluster && orMissing("Other shards", cluster, allReplicasTable)];
    },
};
