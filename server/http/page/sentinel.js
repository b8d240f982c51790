/* The Overview of a Sentinel: each master with its replicas and the other Sentinels. */

const DETAILED_MASTERS = 10; // each costs two more requests

const hasFlag = (instance, flag) => instance.flags.split(",").includes(flag);
const isDown = instance => hasFlag(instance, "s_down");
const instanceName = i => addressOf({ ip: i.ip, port: i.port });

function instanceState(i) {
    const problem = hasFlag(i, "o_down") ? "down, confirmed by a quorum" : isDown(i) ? "down" :
        hasFlag(i, "disconnected") ? "disconnected" : i["master-link-status"] === "err" &&
            "not connected to the master";
    return problem ? el("span", { class: "bad" }, problem) : hasFlag(i, "promoted") ? "being promoted" : "up";
}

function groupWarnings({ master, replicas, peers }) {
    const all = Number(master["num-other-sentinels"]) + 1, up = all - peers.filter(isDown).length;
    return [
        master["failover-state"] && `A failover is in progress (${master["failover-state"]}).`,
        (up * 2 <= all || up < master.quorum) &&
            `Only ${up} of ${several(all, "Sentinel")} can vote, so no failover is possible.`,
        master["num-slaves"] === "0" && "There is no replica to promote.",
        ...replicas.filter(r => isDown(r) || r["master-link-status"] === "err" && !isDown(master)).map(r =>
            `The replica ${instanceName(r)} is ${isDown(r) ? "down" : "not connected to the master"}.`),
        ...peers.filter(isDown).map(peer => `The Sentinel ${instanceName(peer)} is down.`),
        all < 3 && `Only ${several(all, "Sentinel is", "Sentinels are")} known. ` +
            `Three are needed to tolerate the loss of one.`,
    ].filter(Boolean).map(text => `${master.name}: ${text}`);
}

function sentinelStatus(groups, isTilted, findings, detailed) {
    const down = groups.map(group => group.master).filter(isDown);
    const warnings = [isTilted && "This Sentinel is in TILT mode and takes no action.",
        ...groups.flatMap(groupWarnings),
        ...doctorErrors(findings)].filter(Boolean);
    const up = groups.length === 1 ? "The master is up" : `All ${groups.length} masters are up`;
    if (down.length > 0)
        return status("bad", down.length === 1 ? `The master ${down[0].name} is down.` :
            `${down.length} masters are down.`,
            [...down.map(m => `${m.name}: ${instanceName(m)} is not responding.`), ...warnings]);
    if (warnings.length > 0)
        return status("note", `${up}, but the setup needs attention.`, warnings);
    return status("good", `${up}.`, detailed ? ["Enough Sentinels are responding for a failover."] : []);
}

const groupTable = ({ master, replicas, peers }) => table(`${master.name} (quorum ${master.quorum})`, [
    ["Address", ([, i]) => instanceName(i)],
    ["Role", ([role]) => role],
    ["State", ([, i]) => instanceState(i)],
    ["Last reply", ([, i]) => duration(i["last-ok-ping-reply"] / 1000) + " ago", "number"],
], [["master", master], ...replicas.map(i => ["replica", i]), ...peers.map(i => ["Sentinel", i])]);

/** A user that may run only INFO still sees the masters. */
const masterFromInfo = ({ name, status: state, address, slaves, sentinels }) => ({
    name, ip: address.replace(/:\d+$/, ""), port: address.replace(/.*:/, ""), flags: state === "ok" ? "master" :
        "s_down",
    "num-slaves": slaves, "num-other-sentinels": sentinels - 1 });

async function sentinelOverview() {
    const [now, reply, findings] = await Promise.all([info(900, "sentinel"), tryAsk(900, ["SENTINEL", "MASTERS"]),
        askFindings()]);
    const masters = reply instanceof Trouble ?
        Object.keys(now).filter(name => /^master\d+$/.test(name)).map(name => masterFromInfo(fieldsOf(now[name]))) :
            reply;
    if (masters.length === 0)
        return [status("note", "This Sentinel does not monitor any master yet.", []),
            el("p", {}, command("SENTINEL MONITOR mymaster 127.0.0.1 6379 2"))];
    const detailed = !(reply instanceof Trouble) && masters.length <= DETAILED_MASTERS;
    const members = async (kind, master) => detailed ? ask(900, ["SENTINEL", kind, master.name]) : [];
    const groups = await Promise.all(masters.map(async master =>
        ({ master, replicas: await members("REPLICAS", master), peers: await members("SENTINELS", master) })));
    return [sentinelStatus(groups, now.sentinel_tilt === "1", findings, detailed),
        detailed ? groups.map(groupTable) : table("Masters", [
            ["Name", m => m.name], ["State", instanceState], ["Address", instanceName],
            ["Replicas", m => m["num-slaves"], "number"],
                ["Sentinels", m => Number(m["num-other-sentinels"]) + 1, "number"],
        ], masters),
        reply instanceof Trouble && missing("Replicas and Sentinels", reply)];
}
