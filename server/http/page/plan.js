/* The Plan view: shows what CLUSTER BALANCE would do. */

const PLAN_MEASURES = {
    memory: ["memory", bytes],
    cpu: ["CPU time", v => percent(v / 1e6)],
    keys: ["keys", number],
    ops: ["commands", v => number(v) + " /s"],
};
const MOVES_SHOWN = 10;
const planned = { by: "memory", last: null };

/** Formats a plan file for `ouro-slots run`. */
const planFile = plan => ["ouro-slots plan 1",
    ...plan.nodes.map(seed => `seed ${seed.ip} ${seed.port}`),
    ...plan.moves.flatMap(({ first, last, from, to }) =>
        Array.from({ length: last - first + 1 }, (_, i) => `move ${first + i} ${from} ${to}`)), ""].join("\n");

function save(text, name) {
    const url = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
    el("a", { href: url, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(url), 10000);
}

function answerPlan(plan) {
    if (plan.slots > 0)
        return answer("note", `Moving ${several(plan.slots, "slot")} (${bytes(plan.bytes)}) takes the most loaded `,
            `master from ${plan.before.toFixed(2)} to ${plan.after.toFixed(2)} times the mean.`);
    return answer(plan.limit ? "note" : "good", plan.limit ? "No move would help." : "No rebalance is needed.",
        ` The most loaded master is at ${plan.before.toFixed(2)} times the mean.`);
}

function showPlan(plan, cluster, controls) {
    const [what, write] = PLAN_MEASURES[plan.by], said = answerPlan(plan), moves = plan.slots > 0;
    const nodeOfId = id => cluster.nodes.find(node => node.id === id) || plan.nodes.find(node => node.id === id);
    const nodes = plan.nodes.map(node => ({ ...nodeOfId(node.id), loads: [node.before, node.after] })).sort(byAddress);
    return [said, plan.limit && el("p", {}, plan.limit,
        plan["limit-key"] !== null && [" Key: ", el("code", {}, cut(plan["limit-key"], 100))]), controls,
    bars(said.textContent, moves ? ["Before", "After"] : ["Now"],
        nodes.map(node => ({ name: addressOf(node), values: node.loads.slice(0, moves ? 2 : 1) })), write),
    moves && [
        el("p", {}, "To rebalance, run ", command(`${redisCli()} CLUSTER BALANCE RUN BY ${plan.by}`)),
        el("p", { class: "controls" }, "To make exactly these moves:",
            el("button", { type: "button", onclick: () => save(planFile(plan), "plan.txt") }, "Save plan.txt"),
            "and then run ", command("ouro-slots run plan.txt")),
        table((plan.moves.length > MOVES_SHOWN ? `The first ${MOVES_SHOWN} of ` : "") +
            several(plan.moves.length, "move"), [
            ["Slots", move => move.first + (move.last > move.first ? "-" + move.last : "")],
            ["From", move => addressOf(nodeOfId(move.from))],
            ["To", move => addressOf(nodeOfId(move.to))],
            [what[0].toUpperCase() + what.slice(1), move => write(move.load), "number"],
        ], plan.moves.slice(0, MOVES_SHOWN))]];
}

views.plan = {
    title: "Plan", question: "What would a rebalance do?", every: 5000,
    async show(refresh) {
        if (!frame.clustered)
            return noCluster();
        const running = rebalanceRow(await tryAsk(900, ["CLUSTER", "BALANCE", "STATUS"]));
        this.every = 1000;
        if (running) {
            planned.last = null;
            return [answer("note", "A rebalance is in progress."), progressList([running])];
        }
        const choose = event => { planned.by = event.target.value; refresh(); };
        const controls = el("div", { class: "controls" }, measureChoice(planned.by, PLAN_MEASURES, choose));
        const cluster = await askCluster(5000);
        const reply = await tryAsk(planned.last ? 30000 : 4000, ["CLUSTER", "BALANCE", "PLAN", "BY", planned.by],
            asReadable);
        /* The server asks every master in the background, and replies TRYAGAIN until it has the plan. */
        const isPending = reply instanceof Trouble && reply.message.startsWith("TRYAGAIN");
        this.every = isPending ? 500 : 5000;
        if (reply instanceof Trouble && !isPending) {
            planned.last = null;
            return [answer("note", "No plan is available."), missing("Plan", reply),
                el("p", {}, grantOf(reply.message)), controls];
        }
        planned.last = isPending ? planned.last : reply;
        return planned.last?.by === planned.by ? showPlan(planned.last, cluster, controls) :
            [answer("note", "Measuring the load of every master..."), controls];
    },
};
