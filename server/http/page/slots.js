/* The Slots view: the load of each slot and node. */

const SIDE = 128;
const MEASURES = {
    cpu: ["CPU time", v => duration(v / 1e6)],
    memory: ["memory", bytes],
    keys: ["keys", number],
    reads: ["reads", number],
    writes: ["writes", number],
};

const measureChoice = (chosen, measures, onchange) => el("label", {}, "By ", el("select", { onchange },
    Object.entries(measures).map(([name, [title]]) =>
        el("option", { value: name, selected: name === chosen }, title))));

/** Decodes a slot's byte of CLUSTER SLOT-MAP. */
const weightOf = (map, slot) => {
    const b = map.map.charCodeAt(slot);
    return b && (map.heaviest + 1) ** (b / 255) - 1;
};

const topSlots = (map, n) => map.weights.map((weight, slot) => ({ slot, weight })).filter(s => s.weight > 0)
    .sort((a, b) => b.weight - a.weight || a.slot - b.slot).slice(0, n);

/** Adds the slot statistics of all masters to the cluster. A weight is null if the slot's master has not replied. */
async function askSlots(by) {
    const cluster = await askCluster(5000);
    const replies = await askEach(cluster, slotOwners(cluster), 9000, ["CLUSTER", "SLOT-MAP", "BY", by], asBytes);
    const maps = new Map(answered(replies).map(({ node, reply }) => [node, reply]));
    const weights = Array.from(cluster.owner, (owner, slot) => {
        const map = maps.get(cluster.shards[owner]?.master);
        return map ? weightOf(map, slot) : null;
    });
    const all = field => [...maps.values()].map(map => map[field]);
    return { ...cluster, replies, map: { weights, total: sum(all("total")), heaviest: highest(all("heaviest")) } };
}

/* ---- the map ---- */

const shown = { by: "cpu", cursor: null };

/** Returns the slots to label, as [slot, text]. */
function labelsOf(cluster) {
    if (shown.by === "cpu")
        return hotSlots(cluster).map(hot => [hot.slot, `${hot.slot}: ${percent(hot.share)}`]);
    return topSlots(cluster.map, 3).filter(s => s.weight > cluster.map.total * 0.03)
        .map(s => [s.slot, `${s.slot}: ${MEASURES[shown.by][1](s.weight)}`]);
}

/** Circles a slot. Its label is placed on the side that has room, and moves past the labels in `rows`. */
function drawLabel(ctx, [slot, text], rows, color) {
    const size = ctx.canvas.width, cell = size / SIDE, line = size / 18;
    const x = (slot % SIDE + 0.5) * cell, y = (Math.floor(slot / SIDE) + 0.5) * cell, side = x < size / 2 ? 1 : -1;
    let row = Math.min(Math.max(y, line / 2), size - line / 2);
    while (rows.some(other => Math.abs(other - row) < line))
        row += y < size / 2 ? line : -line;
    rows.push(row);
    Object.assign(ctx, { strokeStyle: color("ink"), lineWidth: cell / 2,
        font: `600 ${line * 0.7}px system-ui, sans-serif`,
        textAlign: side > 0 ? "left" : "right", textBaseline: "middle" });
    ctx.beginPath();
    ctx.arc(x, y, cell * 2, 0, 2 * Math.PI);
    ctx.moveTo(x + side * cell * 2, y);
    ctx.lineTo(x + side * cell * 5, row);
    ctx.stroke();
    Object.assign(ctx, { strokeStyle: color("ground"), fillStyle: color("ink"), lineWidth: cell, lineJoin: "round" });
    ctx.strokeText(text, x + side * cell * 6, row);
    ctx.fillText(text, x + side * cell * 6, row);
}

function drawMap(canvas, cluster) {
    const style = getComputedStyle(canvas), ctx = canvas.getContext("2d"), cell = canvas.width / SIDE;
    const color = name => style.getPropertyValue("--" + name), ink = color("ink"), rows = [];
    const colors = cluster.shards.map(shard => color(isServing(shard.master) ? shard.color : "outage"));
    ctx.clearRect(0, 0, canvas.width, canvas.height);
    for (let slot = 0; slot < SLOTS; slot++) {
        const owner = cluster.owner[slot], weight = cluster.map.weights[slot];
        const shade = Math.log1p(weight) / Math.log1p(cluster.map.heaviest || 1);
        ctx.fillStyle = colors[owner];
        ctx.globalAlpha = owner < 0 ? 0 : weight === null ? 0.3 : Math.min(1, 0.15 + 0.85 * shade);
        ctx.fillRect(slot % SIDE * cell, Math.floor(slot / SIDE) * cell, cell, cell);
    }
    ctx.globalAlpha = 1;
    labelsOf(cluster).forEach(label => drawLabel(ctx, label, rows, color));
    if (shown.cursor === null)
        return;
    ctx.strokeStyle = ink;
    ctx.lineWidth = 3;
    ctx.strokeRect(shown.cursor % SIDE * cell - 2, Math.floor(shown.cursor / SIDE) * cell - 2, cell + 4, cell + 4);
}

function describeSlot(cluster, slot) {
    const owner = cluster.shards[cluster.owner[slot]]?.master;
    const weight = cluster.map.weights[slot], total = cluster.map.total;
    if (!owner)
        return `Slot ${slot} is unassigned.`;
    const of = owner.id === cluster.me ? "this node" : addressOf(owner);
    return `Slot ${slot}, ${of}` + (weight === null ? "" : total === 0 || weight === 0 ? ": no load." :
        `: about ${percent(weight / total)} of the cluster's ${MEASURES[shown.by][0]}.`);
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

const hottestIn = cluster => hottestSlots(mastersOf(cluster.nodes))[0];

/** Summarizes the hottest slot, whose share limits how many masters are useful. */
function answerSlots(cluster) {
    const masters = mastersOf(cluster.nodes), hottest = hottestIn(cluster);
    if (cluster.trouble)
        return answer("note", "Unknown, because the load of the masters is not available.");
    if (!hottest)
        return answer("good", "None. The cluster is almost idle.");
    const useful = Math.max(1, Math.ceil(1 / hottest.share / 1.05)),
        share = `${percent(hottest.share)} of the cluster's load`;
    const slot = [`${hottest.slot} on `, hottest.node.id === cluster.me ? "this node" : nodeLink(hottest.node, "#slots")];
    if (useful < masters.length * 2)
        return answer(useful < masters.length ? "bad" : "note", "Slot ", ...slot, ` accounts for ${share}, so `,
            `more than ${several(useful, "master")} would not help.`);
    if (hotSlots(cluster).length > 0)
        return answer("good", "Slot ", ...slot, ` is hot. It accounts for ${share}, which does not limit this cluster.`);
    return answer("good", "No slot stands out. The hottest slot, ", ...slot, `, accounts for ${share}.`);
}

function mapOfSlots(cluster, what, said) {
    const hint = "Each dot is a slot, in the color of its shard and shaded by load.";
    const label = `Map of the 16384 slots by ${what}. Use the arrow keys to move between slots. ${said.textContent}`;
    return el("figure", { class: "map" },
        el("canvas", { width: 768, height: 768, tabindex: 0, role: "img", "aria-label": label,
            onkeydown: event => mapKey(event, cluster), onclick: event => mapPoint(event, cluster) }),
        el("figcaption", { id: "slot", "aria-live": "polite" },
            shown.cursor === null ? hint : describeSlot(cluster, shown.cursor)));
}

/** Shows the command that lists the top slot's hash tags. */
function tagsOfTopSlot(cluster, by) {
    const metric = by === "reads" || by === "writes" ? "ops" : by, hottest = by === "cpu" && hottestIn(cluster);
    const slot = hottest ? hottest.slot : topSlots(cluster.map, 1)[0].slot, node = slotOwners(cluster).find(isUp);
    return el("p", {}, `To list the hash tags in slot ${slot}, run `,
        command(`ouro-slots analyze ${addressOf(node)} --by ${metric} --slot ${slot}`));
}

function topSlotsTable(cluster, by) {
    const [what, write] = MEASURES[by], map = cluster.map, isNow = by === "memory" || by === "keys";
    if (!map.weights.some(Boolean))
        return el("p", {}, `The slots report no ${what}.`);
    return el("div", {}, table(`Top slots by ${what}`, [
        ["Slot", s => s.slot],
        ["Node", s => addressOf(cluster.shards[cluster.owner[s.slot]].master)],
        ["Share", s => percent(s.weight / map.total), "number"],
        [isNow ? "Estimate" : "Since startup", s => write(s.weight), "number"],
    ], topSlots(map, 10)),
    tagsOfTopSlot(cluster, by));
}

const hottestOf = n => n["heaviest-slot"] === null ? "none" : `${n["heaviest-slot"]}, ${percent(n["heaviest-share"])}`;

views.slots = {
    title: "Slots", question: "Which slots and nodes are hot?", every: 5000,
    async show(refresh) {
        if (!frame.clustered)
            return noCluster();
        const by = shown.by, cluster = await askSlots(by);
        this.cluster = cluster;
        const said = answerSlots(cluster), choose = event => {
            shown.by = event.target.value;
            refresh();
        };
        return [said,
            el("div", { class: "controls" }, measureChoice(by, MEASURES, choose)),
            el("div", { class: "two-columns" }, mapOfSlots(cluster, MEASURES[by][0], said), topSlotsTable(cluster, by)),
            unanswered("Slots", cluster.replies),
            orMissing("Other nodes", cluster.trouble || cluster.nodes, nodes => nodesTable(nodes, "#slots", [
                ["Slots", n => orUnknown(number)(n.slots), "number"], ["Hottest slot", hottestOf, "number"]])),
        ];
    },
    drawn(main) {
        const canvas = main.querySelector("canvas");
        if (canvas)
            drawMap(canvas, this.cluster);
    },
};
