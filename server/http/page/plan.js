/* The Plan view: previews a rebalance. A simplified tools/slots/plan.c moves this node's top slots to the least
 * loaded masters. Only this node's slots are known individually, so the page plans only moves away from it. */

const planned = { by: "memory" };

/** nodes: { id, load }; slots: { slot, weight } of the node `me`, heaviest first. */
function makePlan(nodes, me, slots, heaviestElsewhere = 0) {
    const load = nodes.map(node => node.load), mean = sum(load) / load.length;
    const bound = Math.max(mean, heaviestElsewhere, slots.length ? slots[0].weight : 0), limit = bound * 1.02;
    const moves = [], overMean = () => mean ? Math.max(...load) / mean : 1, before = overMean();
    for (const { slot, weight } of slots) {
        if (load[me] <= limit)
            break;
        const to = load.indexOf(Math.min(...load));
        if (weight <= 0 || to === me || load[to] + weight > limit || load[me] - weight < mean * 0.98)
            continue;
        load[me] -= weight;
        load[to] += weight;
        moves.push({ slot, weight, to });
    }
    return { moves, load, before, after: overMean(), bound: mean ? bound / mean : 1 };
}

/** Formats a plan file for `ouro-slots run`. */
const planFile = (nodes, me, moves) => ["ouro-slots plan 1",
    ...[nodes[me], ...nodes.filter((_, i) => i !== me)].map(seed => `seed ${seed.ip} ${seed.port}`),
    ...moves.map(move => `move ${move.slot} ${nodes[me].id} ${nodes[move.to].id}`), ""].join("\n");

/* Loads below these values are not worth moving. Other masters report only the memory of their whole process, whose
 * overhead varies by a few hundred KB. */
const TOO_LITTLE = { memory: 1 << 20, cpu: 0.01 };

/** Returns the masters with their load. The memory overhead outside of slots is known only for this node and is assumed
 * to be the same on all. */
function loadsOf(cluster, by) {
    const masters = cluster.nodes.filter(node => node.role === "master" && node.slots > 0 && node.busy !== null);
    const own = masters.find(node => node.id === cluster.me), total = cluster.map.total;
    const beside = by === "memory" && own ? Math.max(0, own["memory-bytes"] - total) : 0;
    return masters.map(node => ({ ...node, load: by === "cpu" ? node.busy :
        node === own ? total : Math.max(0, node["memory-bytes"] - beside) }));
}

/** Notes that loadsOf estimates. A master with many clients or a large backlog appears to have more data than it
 * has. */
const estimateNote = (nodes, me, by) => by === "memory" && nodes.length > 1 && el("p", { class: "small" },
    "The data sizes of the other masters are estimated from their memory usage. To measure them, run ",
    command(`ouro-slots plan ${addressOf(nodes[me])} --by memory`));

function save(text, name) {
    const url = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
    el("a", { href: url, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(url), 10000);
}

function showPlan(nodes, me, plan, by, text) {
    const write = by === "cpu" ? percent : bytes, moved = sum(plan.moves.map(move => move.weight));
    const busiest = nodes.reduce((a, b) => b.load > a.load ? b : a);
    if (plan.moves.length === 0 && plan.before > 1.1 && busiest !== nodes[me])
        return [answer("note", "This node has no slots to move. The most loaded master is ", nodeLink(busiest, "#plan"),
            `, at ${number(plan.before)} times the mean. Open its page for a plan.`)];
    if (plan.moves.length === 0 && plan.before > 1.1)
        return [answer("good", "No move would help. A slot cannot be split, and the top slot alone is ",
            `${number(plan.bound)} times the mean load per master.`)];
    if (plan.moves.length === 0)
        return [answer("good", `No rebalance is needed. The most loaded master is at ${number(plan.before)} times the mean.`)];
    return [
        answer("note", `Moving ${several(plan.moves.length, "slot")} (${write(moved)}) off this node takes the most loaded `,
            `master from ${plan.before.toFixed(2)} to ${plan.after.toFixed(2)} times the mean.`),
        el("p", { class: "controls" },
            el("button", { type: "button", onclick: () => save(text, "plan.txt") }, "Save plan.txt"),
            "and then run ", command("ouro-slots run plan.txt")),
    ];
}

views.plan = {
    title: "Plan", question: "What would a rebalance do?", every: 60000,
    async show(refresh) {
        const by = planned.by, cluster = await askCluster(by);
        if (!cluster)
            return noCluster();
        if (cluster.nodes instanceof Trouble)
            return missing("Load per master", cluster.nodes);
        const nodes = loadsOf(cluster, by), me = nodes.findIndex(node => node.id === cluster.me);
        const choose = event => { planned.by = event.target.value; refresh(); };
        const controls = el("div", { class: "controls" }, measureChoice(by, ["memory", "cpu"], choose));
        if (me < 0)
            return [answer("note", "This node owns no slots. Open the page of a master for a plan."),
                nodesTable(cluster.nodes, "#plan")];
        const most = Math.max(...nodes.map(node => node.load));
        if (most < TOO_LITTLE[by])
            return [answer("good", "No rebalance is needed. The most loaded master ",
                by === "cpu" ? `uses ${percent(most)} of a CPU.` : `holds ${bytes(most)}.`),
                controls, estimateNote(nodes, me, by)];
        const unit = by === "cpu" ? nodes[me].load / (cluster.map.total || 1) : 1;
        const write = by === "cpu" ? percent : bytes;
        const slots = heaviestSlots(cluster.map, SLOTS).map(s => ({ slot: s.slot, weight: s.weight * unit }));
        const result = makePlan(nodes, me, slots), text = planFile(nodes, me, result.moves);
        const [said, ...todo] = showPlan(nodes, me, result, by, text);
        return [said, controls,
            bars(said.textContent, result.moves.length ? ["Before", "After"] : ["Now"], nodes.map((node, i) => ({
                name: addressOf(node), values: [node.load, result.load[i]].slice(0, result.moves.length ? 2 : 1),
            })), write),
            estimateNote(nodes, me, by),
            todo,
            result.moves.length > 0 && table((result.moves.length > 10 ? "The first 10 of " : "") + several(result.moves.length, "move"), [
                ["Slot", move => move.slot],
                [by === "cpu" ? "Load" : "Memory", move => write(move.weight), "number"],
                ["To", move => addressOf(nodes[move.to])],
            ], result.moves.slice(0, 10)),
        ];
    },
};
