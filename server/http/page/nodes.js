/* The parts of the Overview that combine replies of all nodes: findings, keys, trends and hosts. */

const PATIENCE_MS = 400;
const lastReplies = new Map();

/** Asks the nodes that are up, and returns { node, reply } for each. A reply can be a Trouble. A slow node does not
 * delay the view, which gets its previous reply instead. */
function askEach(cluster, nodes, age, words, text) {
    const patience = new Promise(resolve => AbortSignal.timeout(PATIENCE_MS).onabort = resolve);
    return Promise.all(nodes.filter(isUp).map(async node => {
        const key = node.id + words, isMe = node.id === cluster.me;
        const asked = ask(Math.max(age, nodes.length * 250), words, text, isMe ? "" : node.id)
            .catch(e => e instanceof Trouble ? e : new Trouble("refused", e.message))
            .then(reply => lastReplies.set(key, reply));
        await (isMe ? asked : Promise.race([asked, patience]));
        return { node, reply: lastReplies.get(key) ?? new Trouble("away", "It has not replied yet.") };
    }));
}

const answered = replies => replies.filter(({ reply }) => !(reply instanceof Trouble));
const nodeNames = nodes => addressOf(nodes[0]) + (nodes.length > 1 ? ` and ${nodes.length - 1} more` : "");
const slotOwners = cluster => cluster.shards.filter(shard => shard.slots > 0).map(shard => shard.master);

/** Says which nodes are missing from a section, or returns false. */
function unanswered(what, replies) {
    const failed = replies.filter(({ reply }) => reply instanceof Trouble);
    return failed.length > 0 &&
        missing(failed[0].node ? `${what} of ${nodeNames(failed.map(r => r.node))}` : what, failed[0].reply);
}

/* ---- findings ---- */

const askAllFindings = cluster => askEach(cluster, cluster.nodes, 5000, ["DOCTOR", "LIST"]);

/** Returns the current findings, the worst first. Those of one check are merged, and `nodes` lists who reports it. */
function mergeFindings(replies) {
    const merged = new Map(), rank = f => Object.keys(WORDS).indexOf(f.severity);
    for (const { node, reply } of answered(replies))
        for (const f of reply.filter(isCurrent)) {
            const key = f.id + f.severity;
            merged.set(key, merged.get(key) || { ...f, nodes: [] }).get(key).nodes.push(node);
        }
    return [...merged.values()].sort((a, b) => rank(a) - rank(b));
}

const findingsTable = findings => findings.length > 0 && table("Findings of all nodes", [
    ["Check", f => el("a", { href: "#doctor", class: "whole" }, f.id)],
    ["Severity", f => el("span", { class: f.severity === "error" ? "bad" : null }, f.severity)],
    ["Node", f => nodeNames(f.nodes)],
    ["Finding", f => f.say],
], findings);

/* ---- keys ---- */

const KEYS = ["DOCTOR", "KEYS"];

const keyName = k => [k.key === null ? el("small", {}, "(hidden: this user may not read the key)") :
    el("code", { class: "key" }, k.key + (k.truncated ? "..." : "")), k.db > 0 && el("small", {}, ` in database ${k.db}`)];

/** Without a cluster, the reply has no node. Replicas have their own hot keys, but the large keys of their master. */
function keyTables(replies) {
    const all = answered(replies), masters = all.filter(({ node }) => !node || node.role === "master");
    const top = (from, list, by) => from.flatMap(({ node, reply }) => reply[list].map(k => ({ ...k, node })))
        .sort((a, b) => b[by] - a[by]).slice(0, 5);
    const show = (caption, keys, none, ...columns) => keys.length === 0 ?
        el("section", {}, el("h2", {}, caption), el("p", {}, none)) :
        table(caption, [["Key", keyName], keys[0].node && ["Node", k => addressOf(k.node)], ...columns].filter(Boolean),
            keys);
    const scanned = Math.min(100, ...masters.map(({ reply }) => reply["scanned-percent"]));
    return [all.length > 0 && el("div", { class: "keys" },
        show("Hot keys", top(all, "hot", "requests-per-second"), "No key stands out right now.",
            ["Requests/s", k => number(k["requests-per-second"]), "number"]),
        show("Large keys" + (scanned < 100 ? ` (scanning, ${scanned}%)` : ""), top(masters, "large", "bytes"),
            "No key of 64 KB or more was found.", ["Type", k => k.type], ["Memory", k => bytes(k.bytes), "number"])),
    unanswered("Keys", replies)];
}

/* ---- trends ---- */

const TRENDS = [["commands", "Commands/s", number, sum], ["command_max", "Slowest command", duration, highest],
    ["errors", "Errors and redirects/s", number, sum], ["keys", "Keys", number, sum]];

const askTrends = cluster => askEach(cluster, slotOwners(cluster), 5000,
    ["HISTORY", "GET", ...TRENDS.map(([name]) => name), "FROM", "-10m", "POINTS", "120"]);

/** A point that some master lacks is left out, because the sum would show a drop. */
function trendTiles(cluster, replies) {
    const all = answered(replies).map(({ reply }) => reply), masters = slotOwners(cluster).length;
    return [all.length > 0 && el("section", {},
        all.length < masters && el("h2", {}, `These charts cover ${all.length} of ${masters} masters.`),
        el("div", { class: "tiles trends" }, TRENDS.map(([name, title, write, combine]) => {
            const values = all[0][name].map((_, i) => all.map(series => series[name][i] ?? null))
                .map(point => point.includes(null) ? null : combine(point));
            return tile({ title, values, write, now: latest(values), step: all[0].step });
        }))), unanswered("Trends", replies)];
}

/* ---- hosts ---- */

const votersOf = cluster => cluster.nodes.filter(node => node.voter);
const hasSeats = cluster => votersOf(cluster).length > slotOwners(cluster).length;

function hostsTable(cluster) {
    const hosts = new Map();
    for (const shard of cluster.groups)
        for (const node of [shard.master, ...shard.others]) {
            const name = node.host || node.ip;
            hosts.set(name, [...hosts.get(name) || [], { shard, node }]);
        }
    const chips = isMaster => ([, members]) => members
        .filter(({ shard, node }) => node.role !== "voter" && (node === shard.master) === isMaster)
        .map(({ shard, node }) => [el("span", { class: isUp(node) ? "whole" : "whole bad" },
            el("span", { class: "chip " + (isUp(node) ? shard.color : "lost") }), shard.name), " "]);
    return table("Hosts", [
        ["Host", ([name, [{ node }]]) => [name || "unknown", node.zone && el("small", {}, ` in zone ${node.zone}`)]],
        ["Masters", chips(true)],
        ["Replicas", chips(false)],
        ...hasSeats(cluster) ? [["Voters", ([, members]) => number(members.filter(m => m.node.voter).length), "number"]] : [],
        ["Nodes up", ([, members]) => `${members.filter(({ node }) => isUp(node)).length} of ${members.length}`, "number"],
    ], [...hosts].sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true })));
}
