/* The Overview: its shared parts, and the version for a server without a cluster. */

const PROBLEMS_SHOWN = 6;

/** The verdict at the top of an overview, with its reasons. */
const status = (mark, verdict, reasons) => el("div", { class: "status " + mark }, answer(mark, verdict),
    el("ul", {}, reasons.slice(0, PROBLEMS_SHOWN).map(reason => el("li", {}, reason)),
        reasons.length > PROBLEMS_SHOWN && el("li", {}, `And ${number(reasons.length - PROBLEMS_SHOWN)} more.`)));

/** A row of metrics: [title, value, whether it is a problem]. */
const facts = rows => el("dl", { class: "facts" }, rows.map(([title, value, bad]) =>
    el("div", { class: bad ? "bad" : null }, el("dt", {}, title), el("dd", {}, value))));

const askClusterState = () => tryAsk(900, ["CLUSTER", "INFO"], asText, "");
const askHealth = () => tryAsk(900, ["DOCTOR", "HEALTH"], asText, "");
const isClusterDown = state => typeof state === "string" && state.includes("cluster_state:fail");
const askFindings = () => tryAsk(15000, ["DOCTOR", "LIST"]);

/* The overview reports these from fresher data. */
const SHOWN_LIVE = ["cluster-down", "replica-gone", "master-lost", "sentinels-few", "strong-stopped", "replicas-few"];
const isCurrent = f => f.state !== "ended";

/** The reasons of DOCTOR HEALTH. One that only points to a finding is left out if the findings are shown. */
const reasonLines = (health, hasFindings) => (health.reasons || []).filter(r => r.id !== "finding" || !hasFindings)
    .map((r, i, all) => all.slice(i + 1).some(later => later.do === r.do) ? r.say : // a shared plan appears once
        [r.say, " ", el("small", {}, "Fix: " + r.do)]);

const doctorErrors = findings => findings instanceof Trouble ? [] :
    findings.filter(f => f.severity === "error" && isCurrent(f) && !SHOWN_LIVE.includes(f.id)).map(f =>
        [f.nodes && nodeNames(f.nodes) + ": ", f.say, " ", el("a", { href: "#doctor" }, "See Doctor.")]);

function replicationWarnings(now, lag) {
    const replicas = lag instanceof Trouble ? [] : lag.replicas;
    return [
        now.role === "slave" && lag.lag_ms >= LATE * 1000 &&
            `This replica is up to ${duration(lag.lag_ms / 1000)} behind.`,
        ...replicas.filter(r => isSilent(r) || r.state !== "online" || ageOf(r) >= LATE).map(r =>
            `The replica ${r.replica} ` +
            (r.state !== "online" ? "is in a full sync." : isSilent(r) ? "is not responding." :
                `is ${ageText(ageOf(r))} behind.`)),
        goneText(goneIn(now.replicas_gone)),
    ].filter(Boolean);
}

function serverStatus(now, lag, findings, health) {
    const isReplica = now.role === "slave", replicas = Number(now.connected_slaves);
    if (isStopped(now))
        return stoppedStatus(now);
    const warnings = [...doctorErrors(findings), ...strongWarnings(now), ...replicationWarnings(now, lag)];
    if (isReplica && now.master_link_status !== "up")
        return status("bad", now.master_sync_in_progress === "1" ? "This replica is in a full sync." :
            "This replica is not connected to its master.",
        [`The master is ${now.master_host}:${now.master_port}.`, now.repl_halt || now.repl_guard,
            ...warnings].filter(Boolean));
    if (health.state === "degraded")
        return status("note", "The server is degraded.", [...reasonLines(health, warnings.length > 0), ...warnings]);
    if (warnings.length > 0)
        return status("note", "The server is up, but it needs attention.", warnings);
    return status("good", "The server is up.",
        [isReplica ? `It is a replica of ${now.master_host}:${now.master_port}.` :
        replicas > 0 ? `It is a master with ${several(replicas, "replica")}.` : "It has no replicas."]);
}

function serverFacts(now, data) {
    const keys = sum(Object.keys(data).filter(name => /^db\d+$/.test(name)).map(name =>
        Number(fieldsOf(data[name]).keys)));
    return facts([
        ["Role", now.role === "slave" ? "replica" : now.role],
        ["Replicas", number(Number(now.connected_slaves))],
        ["Keys", number(keys)],
        ["Clients", number(Number(data.connected_clients))],
    ]);
}

const PERSISTENCE = ["INFO", "persistence"];

/** The period that the backups cover on all masters that have answered PERSISTENCE. */
function backupFacts(replies) {
    const all = name => answered(replies).map(({ reply }) => Number(reply.match(`backup_${name}:(\\d+)`)?.[1] ?? 0));
    const oldest = Math.max(...all("oldest_time")), newest = Math.min(...all("newest_time"));
    const gap = Math.max(...all("gap_seconds"));
    if (!all("newest_time").some(time => time > 0))
        return null;
    if (newest === 0)
        return facts([["Last backup", "none for some shards", true]]);
    return facts([["Last backup", duration(Math.max(...all("age_seconds"))) + " ago"], ...oldest < newest ? [
        ["Restorable", `${clock(oldest * 1000)} to ${clock(newest * 1000)}`],
        ["Gaps in the last day", gap > 0 ? duration(gap) : "none"]] : []]);
}

async function serverOverview() {
    const [now, data, series, lag, findings, health, keys, persistence] = await Promise.all([info(900, "replication"),
        info(1900, "memory", "clients", "keyspace"), askLoadSeries(), tryAsk(900, ["REPLICATION", "LAG"]),
        askFindings(), askHealth(), tryAsk(2900, KEYS, asReadable),
        tryAsk(4900, PERSISTENCE, asText, "")]);
    return [serverStatus(now, lag, findings, health), serverFacts(now, data), strongFacts(now),
        backupFacts([{ reply: persistence }]),
        orMissing("Load", series, () => tiles(series, fullness(data), ["commands", "hits", "cpu", "memory"])),
        keyTables([{ reply: keys }]),
        orMissing("Replicas", lag, () => lag.replicas.length > 0 && replicasTable(lag.replicas))];
}

views.overview = {
    title: "Overview", question: "Is everything running?", every: 1000,
    async show() {
        if (frame.sentinel)
            return sentinelOverview();
        if (frame.loading)
            return status("bad", "The server is loading its dataset.", []);
        return frame.clustered ? clusterOverview(this) : serverOverview();
    },
};
