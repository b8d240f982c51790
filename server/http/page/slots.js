/* The Slots view: the load of each slot and node. */

const SLOTS = 16384, SIDE = 128;
const MEASURES = {
    cpu: ["CPU time", v => duration(v / 1e6)],
    memory: ["memory", bytes],
    keys: ["keys", number],
    reads: ["reads", number],
    writes: ["writes", number],
};

const measureChoice = (chosen, measures, onchange) => el("label", {}, "By ", el("select", { onchange },
    measures.map(name => el("option", { value: name, selected: name === chosen }, MEASURES[name][0]))));

/** Returns the masters and, for each slot, its owner's index or -1. */
function ownersOf(shards) {
    const owner = new Int16Array(SLOTS).fill(-1);
    const masters = shards.filter(shard => shard.slots.length).map((shard, i) => {
        for (let at = 0; at < shard.slots.length; at += 2)
            owner.fill(i, shard.slots[at], shard.slots[at + 1] + 1);
        return shard.nodes.find(node => node.role === "master") || shard.nodes[0];
    });
    return { owner, masters };
}

/** Decodes a slot's byte of CLUSTER SLOT-MAP. */
const weightOf = (map, slot) => {
    const b = map.map.charCodeAt(slot);
    return b && (map.heaviest + 1) ** (b / 255) - 1;
};

function heaviestSlots(map, n) {
    const order = [];
    for (let slot = 0; slot < SLOTS; slot++)
        if (map.map.charCodeAt(slot))
            order.push({ slot, weight: weightOf(map, slot) });
    return order.sort((a, b) => b.weight - a.weight || a.slot - b.slot).slice(0, n);
}

async function askCluster(by) {
    const now = await info(60000, "cluster");
    if (now.cluster_enabled !== "1")
        return null;
    const [shards, me] = [await ask(9000, ["CLUSTER", "SHARDS"]), await ask(60000, ["CLUSTER", "MYID"])];
    const map = await ask(9000, ["CLUSTER", "SLOT-MAP", "BY", by], asBytes);
    const nodes = await tryAsk(5000, ["CLUSTER", "LOAD"]);
    const owners = ownersOf(shards);
    return { ...owners, me, mine: owners.masters.findIndex(node => node.id === me), map, nodes };
}

const noCluster = () => [
    answer("good", "Cluster mode is disabled, so there are no slots to balance."),
    el("p", {}, "See ", el("a", { href: "#load" }, "Load"), " for this node's capacity.")];

/* ---- the map ---- */

const shown = { by: "cpu", cursor: null };

function drawMap(canvas, cluster) {
    const style = getComputedStyle(canvas), ctx = canvas.getContext("2d"), cell = canvas.width / SIDE;
    const [accent, other, ink] = ["--accent", "--muted", "--ink"].map(name => style.getPropertyValue(name));
    ctx.clearRect(0, 0, canvas.width, canvas.height);
    for (let slot = 0; slot < SLOTS; slot++) {
        const owner = cluster.owner[slot], own = owner === cluster.mine, b = cluster.map.map.charCodeAt(slot);
        ctx.fillStyle = own ? accent : other;
        ctx.globalAlpha = owner < 0 ? 0 : own ? 0.1 + 0.9 * b / 255 : owner % 2 ? 0.16 : 0.24;
        ctx.fillRect(slot % SIDE * cell, Math.floor(slot / SIDE) * cell, cell, cell);
    }
    if (shown.cursor === null)
        return;
    ctx.globalAlpha = 1;
    ctx.strokeStyle = ink;
    ctx.lineWidth = 3;
    ctx.strokeRect(shown.cursor % SIDE * cell - 2, Math.floor(shown.cursor / SIDE) * cell - 2, cell + 4, cell + 4);
}

function describeSlot(cluster, slot) {
    const owner = cluster.masters[cluster.owner[slot]], weight = weightOf(cluster.map, slot), total = cluster.map.total;
    if (!owner)
        return `Slot ${slot} is unassigned.`;
    const of = owner.id === cluster.me ? "this node" : addressOf(owner);
    return `Slot ${slot}, ${of}` + (owner.id !== cluster.me ? "" : total === 0 || weight === 0 ? ": no load." :
        `: about ${percent(weight / total)} of its ${MEASURES[shown.by][0]}.`);
}

function moveCursor(canvas, cluster, slot) {
    shown.cursor = (slot + SLOTS) % SLOTS;
    drawMap(canvas, cluster);
    document.getElementById("slot").textContent = describeSlot(cluster, shown.cursor);
}

function mapKey(event, cluster) {
    const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -SIDE, ArrowDown: SIDE };
    if (!steps[event.key])
        return;
    event.preventDefault();
    moveCursor(event.target, cluster, (shown.cursor ?? 0) + (shown.cursor === null ? 0 : steps[event.key]));
}

function mapPoint(event, cluster) {
    const box = event.target.getBoundingClientRect();
    const at = (v, size) => Math.min(SIDE - 1, Math.max(0, Math.floor(v / size * SIDE)));
    const row = at(event.clientY - box.top, box.height), column = at(event.clientX - box.left, box.width);
    moveCursor(event.target, cluster, row * SIDE + column);
}

/** Returns the cluster's hottest slot, its node and its share of the load, or undefined if the cluster is nearly
 * idle. */
function heaviestOfAll(masters) {
    const busy = sum(masters.map(n => n.busy));
    const [heavy] = masters.filter(n => n["heaviest-slot"] !== null)
        .map(n => ({ slot: n["heaviest-slot"], node: n, share: n["heaviest-share"] * n.busy / busy }))
        .sort((a, b) => b.share - a.share);
    return heavy && busy >= 0.001 && heavy.share > 0 ? heavy : undefined;
}

const heavyIn = cluster => heaviestOfAll(cluster.nodes instanceof Trouble ? [] : mastersOf(cluster.nodes));

/** Summarizes the hottest slot, whose share limits how many masters are useful. */
function answerSlots(cluster) {
    const masters = cluster.nodes instanceof Trouble ? [] : mastersOf(cluster.nodes), heavy = heavyIn(cluster);
    if (!heavy)
        return answer("good", "None. The cluster is almost idle.");
    const useful = Math.max(1, Math.ceil(1 / heavy.share / 1.05)), share = `${percent(heavy.share)} of the cluster's load`;
    const slot = [`${heavy.slot} on `, heavy.node.id === cluster.me ? "this node" : nodeLink(heavy.node, "#slots")];
    if (useful < masters.length * 2)
        return answer(useful < masters.length ? "bad" : "note", "Slot ", ...slot, ` accounts for ${share}, so `,
            `more than ${several(useful, "master")} would not help.`);
    return answer("good", "No slot stands out. The hottest slot, ", ...slot, `, accounts for ${share}.`);
}

function mapOfSlots(cluster, what, said) {
    const hint = "Each dot is a slot. This node's are colored by load; those of other masters are gray.";
    const label = `Map of the 16384 slots by ${what}. Use the arrow keys to move between slots. ${said.textContent}`;
    return el("figure", { class: "map" },
        el("canvas", { width: 512, height: 512, tabindex: 0, role: "img", "aria-label": label,
            onkeydown: event => mapKey(event, cluster), onclick: event => mapPoint(event, cluster) }),
        el("figcaption", { id: "slot", "aria-live": "polite" },
            shown.cursor === null ? hint : describeSlot(cluster, shown.cursor)));
}

/** Shows the command that lists the top slot's hash tags, because the page cannot read keys. */
function tagsOfHeaviest(cluster, by) {
    const metric = by === "reads" || by === "writes" ? "ops" : by, heavy = by === "cpu" && heavyIn(cluster);
    const slot = heavy ? heavy.slot : cluster.map["heaviest-slot"], node = cluster.masters[cluster.mine];
    return el("p", {}, `To list the hash tags in slot ${slot}, run `,
        command(`ouro-slots analyze ${addressOf(node)} --by ${metric} --slot ${slot}`));
}

function heaviestTable(cluster, by) {
    const [what, write] = MEASURES[by], map = cluster.map, isNow = by === "memory" || by === "keys";
    if (cluster.mine < 0)
        return el("p", {}, "This node owns no slots. If it is a replica, open the page of its master.");
    if (map.total === 0)
        return el("p", {}, `This node's slots report no ${what}.`);
    return el("div", {}, table(`Top slots on this node by ${what}`, [
        ["Slot", s => s.slot],
        ["Share", s => percent(s.weight / map.total), "number"],
        [isNow ? "Estimate" : "Since startup", s => write(s.weight), "number"],
    ], heaviestSlots(map, 10)),
    tagsOfHeaviest(cluster, by));
}

const heaviestOf = n => n["heaviest-slot"] === null ? "none" : `${n["heaviest-slot"]}, ${percent(n["heaviest-share"])}`;

views.slots = {
    title: "Slots", question: "Which slots and nodes are hot?", every: 10000,
    async show(refresh) {
        const by = shown.by, cluster = await askCluster(by);
        this.cluster = cluster;
        if (!cluster)
            return noCluster();
        const said = answerSlots(cluster), choose = event => {
            shown.by = event.target.value;
            refresh();
        };
        return [said,
            el("div", { class: "controls" }, measureChoice(by, Object.keys(MEASURES), choose)),
            el("div", { class: "beside" }, mapOfSlots(cluster, MEASURES[by][0], said), heaviestTable(cluster, by)),
            orMissing("Other nodes", cluster.nodes, nodes => nodesTable(nodes, "#slots", [
                ["Slots", n => number(n.slots), "number"], ["Hottest slot", heaviestOf, "number"]])),
        ];
    },
    drawn(main) {
        const canvas = main.querySelector("canvas");
        if (canvas)
            drawMap(canvas, this.cluster);
    },
};
