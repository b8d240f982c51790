/* The Overview of a cluster: its state, the slot map, running migrations and the shards. */

/** Returns a replica's lag in seconds, or null if it is unknown. The master measures it exactly, but reports only that
 * of its slowest connected replica. The replica's own value is an upper bound that also covers a broken link. */
function lagOf(cluster, shard, replica) {
    const isFresh = replica["age-ms"] < 3000 + cluster.nodes.length * 60, own = isFresh ? replica["lag-ms"] : null;
    const slowest = shard.master["replica-lag-ms"], isOnly = shard.others.filter(isUp).length === 1;
    if (own === null)
        return isOnly && slowest !== null ? slowest / 1000 : null;
    return (own < LATE * 1000 ? Math.min(own, slowest ?? own) : own) / 1000;
}

const isDisconnected = shard => shard.master.busy !== null && shard.master["replica-lag-ms"] === null;
const replicasOf = shard => shard.others.filter(node => node.role !== "master");
const listed = shards => shards.length === 1 ? shards[0].name :
    "Shards " + shards.map(shard => shard.number).join(", ");

/** A lag is worth a note long before it makes the cluster degraded. A Redis replica reports nothing itself. */
function lagWarning(cluster, shard, node) {
    const name = `${shard.name}: the replica ${addressOf(node)}`, lag = lagOf(cluster, shard, node);
    if (!isUp(shard.master) || node.state !== "ok")
        return false;
    return isDisconnected(shard) ? `${name} is not in sync.` : lag >= LATE && `${name} is ${duration(lag)} behind.`;
}

function warningsOf(cluster) {
    const serving = cluster.shards.filter(shard => shard.slots > 0 && isUp(shard.master));
    const alone = serving.filter(shard => shard.others.length === 0);
    return [
        ...cluster.shards.flatMap(shard => replicasOf(shard).map(node => lagWarning(cluster, shard, node))),
        alone.length > 0 && alone.length < serving.length &&
            `${listed(alone)} ${alone.length > 1 ? "have" : "has"} no replica.`,
        ...serving.filter(shard => shard.master.busy > 0.9).map(shard =>
            `${shard.name}: the master's CPU utilization is ${percent(shard.master.busy)}.`),
    ].filter(Boolean);
}

const uncheckedText = n => n > 0 &&
    `${several(n, "node sends", "nodes send")} no health report. Run ouro-slots status to check all nodes.`;

/** The verdict is that of DOCTOR HEALTH. The page only adds notes. */
function clusterStatus(cluster, state, migrations, findings, now) {
    const health = cluster.health, errors = doctorErrors(findings);
    const reasons = reasonLines(health, errors.length > 0), isExplained = reasons.length > 0;
    const warnings = [...reasons, ...isExplained ? [] : errors, ...warningsOf(cluster), ...strongWarnings(now),
        migrations.failure, uncheckedText(health["unchecked-nodes"])].filter(Boolean);
    const risks = health.warnings || []; // As in ouro-slots status, they do not change the verdict.
    if (isStopped(now))
        return stoppedStatus(now, reasons);
    if (health.state === "down" || (health instanceof Trouble && isClusterDown(state)))
        return status("bad", isClusterDown(state) ? "The cluster is down." : "Part of the cluster is down.", warnings);
    if (health instanceof Trouble)
        return status("note", "The cluster's state is unknown.", [health.message, ...warnings]);
    if (health["read-only-slots"] > 0)
        return status("bad", "The cluster is degraded: " +
            `${several(health["read-only-slots"], "slot rejects", "slots reject")} writes.`, warnings);
    if (health.state === "degraded")
        return status("note", "The cluster is degraded.", [...warnings, ...risks]);
    if (warnings.length > 0)
        return status("note", "The cluster is up, but it needs attention.", [...warnings, ...risks]);
    return status("good", "The cluster is up.",
        [`All ${number(SLOTS)} slots are served, and all nodes are responding.`, ...risks]);
}

/** Replicas repeat their master's writes and data, so only the masters count toward the load. */
function totals(cluster) {
    const masters = mastersOf(cluster.nodes), up = cluster.nodes.filter(isUp), voters = votersOf(cluster);
    const served = sum(cluster.shards.filter(shard => isServing(shard.master)).map(shard => shard.slots));
    const isPartial = cluster.shards.some(({ master }) => isUp(master) && master.busy === null);
    const total = (field, write) => masters.length === 0 ? "unknown" :
        (isPartial ? "over " : "") + write(sum(masters.map(n => n[field])));
    return facts([
        ["Shards", number(cluster.shards.length)],
        ["Nodes up", `${up.length} of ${cluster.nodes.length}`, up.length < cluster.nodes.length],
        ...hasSeats(cluster) ? [["Voters up", `${voters.filter(isUp).length} of ${voters.length}`, !voters.every(isUp)]] : [],
        ["Slots with a master", served === SLOTS ? "100%" : `${Math.floor(served / SLOTS * 100)}%`, served < SLOTS],
        ["Clients", total("clients", number)],
        ["Memory", total("memory-bytes", bytes)],
    ]);
}

/* ---- the slot map ---- */

let labelRows = 0; // never shrinks, so that the page does not jump when a label comes and goes
const slotX = slot => slot / SLOTS * 100 + "%";
const rangesPath = ranges => ranges.map(([first, last]) => `M${first} 0H${last + 1}V1H${first}Z`).join("");

/** Draws the slots from left to right. Each hot slot has a row of its own above them, so that labels never overlap. */
function slotStrip(cluster, moving) {
    const hot = hotSlots(cluster).sort((a, b) => Math.abs(b.slot - SLOTS / 2) - Math.abs(a.slot - SLOTS / 2));
    labelRows = Math.max(labelRows, hot.length);
    const row = 20, top = labelRows * row + 4, height = 40, isLost = shard => !isServing(shard.master);
    const band = (y, size, ...paths) =>
        svg("svg", { y, height: size, viewBox: `0 0 ${SLOTS} 1`, preserveAspectRatio: "none" }, paths);
    const label = cluster.shards.map(shard => `${shard.name} has ${several(shard.slots, "slot")}.`).join(" ") +
        hot.map(h => ` Slot ${h.slot} has ${percent(h.share)} of the load.`).join("");
    return svg("svg", { class: "strip", height: top + height + 30, role: "img", "aria-label": label || "No slots." },
        svg("rect", { class: cluster.owner.includes(-1) ? "unassigned" : "assigned", y: top, width: "100%", height }),
        band(top, height, cluster.shards.map(shard =>
            svg("path", { class: isLost(shard) ? "lost" : shard.color, d: rangesPath(shard.ranges) }))),
        band(top + height + 3, 5, svg("path", { class: "moving", d: rangesPath(moving) })),
        cluster.shards.flatMap(shard =>
            shard.ranges.filter(([first, last]) => last - first > SLOTS / 20).map(([first, last]) =>
            svg("text", { class: isLost(shard) ? "inside lost" : "inside", x: slotX((first + last) / 2), y: top + 25 },
                shard.number + (isLost(shard) && last - first > SLOTS / 6 ? ": down" : "")))),
        hot.map(({ slot, share }, i) => [
            svg("line", { class: "pin", x1: slotX(slot), x2: slotX(slot), y1: i * row + 10, y2: top + height }),
            svg("circle", { cx: slotX(slot), cy: i * row + 10, r: 4 }),
            svg("text", { class: "hot", x: slotX(slot), y: i * row + 15, dx: slot < SLOTS / 2 ? 9 : -9,
                "text-anchor": slot < SLOTS / 2 ? "start" : "end" }, `Slot ${slot}: ${percent(share)}`)]),
        [0, 4096, 8192, 12288, 16383].map((slot, i) => svg("text", { x: slotX(slot), y: top + height + 24,
            "text-anchor": i === 0 ? "start" : i === 4 ? "end" : "middle" }, slot)));
}

const stripCaption = (cluster, moving) => ["Each color is a shard.",
    hotSlots(cluster).length > 0 && "Hot slots are labeled with their share of the cluster's load.",
    moving.length > 0 && "Underlined slots are migrating."].filter(Boolean).join(" ");

/* ---- the shards ---- */

function replicaState(cluster, shard, node) {
    const lag = lagOf(cluster, shard, node);
    if (stateOf(node))
        return [node.role, ", ", stateOf(node)];
    if (node.role === "voter")
        return "voter without data";
    if (node.role === "master")
        return node === shard.master ? "master" : "former master";
    if (isDisconnected(shard) || !isUp(shard.master))
        return ["replica, ", el("span", { class: "bad" }, "not in sync")];
    return ["replica, ", el("span", { class: lag >= LATE ? "bad" : null },
        lag === null ? "lag unknown" : lag < 0.001 ? "up to date" : `${duration(lag)} behind`)];
}

function allReplicasTable(cluster) {
    const rows = cluster.shards.flatMap(shard => replicasOf(shard).map(node => ({ shard, node })));
    return rows.length > 0 && table("Replicas of all shards", [
        ["Replica", ({ node }) => addressOf(node)],
        ["Master", ({ shard }) => addressOf(shard.master)],
        ["State", ({ shard, node }) => replicaState(cluster, shard, node)],
    ], rows);
}

/** A cache stays at its limit, and its buffers may add a little. */
const isOverLimit = node => node.state === "oom" || node["memory-bytes"] > 1.1 * (node["maxmemory-bytes"] || Infinity);

/** The bars of CPU and of memory with a limit show how full a node is. The others compare the nodes. */
function shardsTable(cluster) {
    const most = field => Math.max(...cluster.nodes.map(node => node[field] ?? 0)) || 1;
    const [memory, commands] = [most("memory-bytes"), most("commands-per-second")];
    const gauge = (field, write, topOf, isFull) => ({ shard, node }) =>
        node[field] === null ? isUp(node) ? "unknown" : "" :
            meter(node[field] / topOf(node), write(node[field]), isFull?.(node) ? "lost" : shard.color);
    return table("Shards", [
        ["Shard", ({ shard, node }) => node === shard.master && node.role !== "voter" && [
            el("span", { class: "chip " + shard.color }),
            el("b", {}, shard.name), " ", el("small", {}, several(shard.slots, "slot"))]],
        ["Node", ({ node }) => [nodeLink(node, ""), " ", node.id === cluster.me && el("small", {}, "(this node)")]],
        ["Role", ({ shard, node }) => replicaState(cluster, shard, node)],
        ["CPU", gauge("busy", percent, () => 1, node => node.busy > 0.9)],
        ["Memory", gauge("memory-bytes", bytes, node => node["maxmemory-bytes"] || memory, isOverLimit)],
        ["Commands/s", gauge("commands-per-second", number, () => commands)],
    ], cluster.groups.flatMap(shard => [shard.master, ...shard.others].map(node => ({ shard, node }))),
    ({ shard, node }) => node === shard.master ? "shard" : "member");
}

/** The discovery port and the replica port of the shown node, from INFO gateway. */
function clientPortFacts(now) {
    const ports = name => [now[name + "_port"], now[name + "_tls_port"]].filter(Number).join(", ");
    const state = now.discovery_status, reads = ports("gateway_replica");
    const rows = [state && ["Discovery port", ports("discovery") + ": " + state, state !== "open"],
        reads && ["Replica port", reads]].filter(Boolean);
    return rows.length > 0 ? facts(rows) : null;
}

async function clusterOverview(view) {
    const age = view.every - 100, cluster = await askCluster(age);
    const onlyVotes = cluster.nodes.some(node => node.id === cluster.me && node.role === "voter");
    const [state, migrations, now, lists, keys, trends, backups] = await Promise.all([askClusterState(),
        askMigrations(cluster, age), onlyVotes ? {} : info(age, "replication", "gateway"), askAllFindings(cluster),
        askEach(cluster, cluster.nodes, 2900, KEYS, asReadable), askTrends(cluster),
        askEach(cluster, slotOwners(cluster), 4900, PERSISTENCE, asText)]);
    const findings = mergeFindings(lists);
    view.every = cluster.nodes.length > 32 ? 5000 : 1000;
    return [clusterStatus(cluster, state, migrations, findings, now), totals(cluster), strongFacts(now),
        clientPortFacts(now), backupFacts(backups),
        el("section", {}, el("h2", {}, "Slots"), slotStrip(cluster, migrations.ranges),
            el("small", {}, stripCaption(cluster, migrations.ranges))),
        el("section", { hidden: migrations.rows.length === 0 }, el("h2", {}, "Migrations"),
            progressList(migrations.rows)),
        el("div", { class: "shards" }, shardsTable(cluster)),
        trendTiles(cluster, trends), keyTables(keys), hostsTable(cluster),
        findingsTable(findings), unanswered("Findings", lists),
        cluster.trouble && missing("Load", cluster.trouble),
        migrations.trouble && missing("Migrations", migrations.trouble)];
}
