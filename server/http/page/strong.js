/* Strong mode in the Overview. `now` is INFO replication. */

const isStrong = now => now.strong_state !== undefined && now.strong_state !== "off";
const isJoining = now => ["outside", "joining"].includes(now.strong_state);

/** A connected replica that is not a member yet also rejects reads, but its shard is working. */
const isStopped = now => now.strong_serving === "0" &&
    !(isJoining(now) && (now.master_link_status === "up" || now.master_sync_in_progress === "1"));

const strongReason = now => `${now.strong_reason}.`.replace(/^Strong mode: (.)/, (_, first) => first.toUpperCase());

/** A new shard and a full disk are not caused by missing nodes. */
const missesNodes = now => now.strong_state !== "founding" && !now.strong_reason.includes("can't save");

const stoppedStatus = (now, more = []) => status("bad", "Stopped: this node rejects reads and writes.", [
    now.master_link_status === "down" && `There is no link to the master ${now.master_host}:${now.master_port}.`,
    strongReason(now),
    missesNodes(now) && "The safe fix is to restart or reconnect the shard's other nodes and its " +
        "witnesses. REPLICATION FORCE can lose acknowledged writes, so use it only if they are lost for good.",
    ...more].filter(Boolean));

const strongWarnings = now => [
    now.strong_reason && strongReason(now),
    now.strong_serving === "1" && now.role === "master" && Number(now.strong_members) < 2 &&
        "This master is the only member of its shard, so no replica can take over.",
].filter(Boolean);

const strongFacts = now => isStrong(now) && facts([
    ["Strong mode", now.strong_state, now.strong_serving === "0"],
    ["Members of this shard", now.strong_members, Number(now.strong_members) < 2],
    ["Witnesses responding", now.strong_witnesses.replace("/", " of ")],
    ["Clients waiting for a commit", number(Number(now.strong_held_clients))],
]);
