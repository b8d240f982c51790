/* The History view: metrics and events over a time range. */

const LINES = [
    ["loop_busy", "CPU", percent, 1],
    ["commands", "Commands/s", number],
    ["turn_max", "Longest stall", duration],
    ["memory_rss", "Memory (RSS)", bytes],
    ["errors", "Errors/s", number],
    ["clients", "Clients", number],
    ["replica_lag_max", "Replica lag", duration],
];
const SPANS = { 600: "10 minutes", 3600: "hour", 21600: "6 hours", 86400: "day" };
/* Serious event kinds, the worst first. If a pattern is given, the event's text must match it. */
const GRAVE = [["start", /killed|crash/], ["oom"], ["stopped_writes"], ["cluster_state", /fail/], ["clients_full"],
    ["failover"], ["node", /fail|down/], ["replica_gone"], ["link"], ["memory_limit"], ["save", /failed/], ["lag"],
    ["long_turn", /than \d+ s/], ["throttled"], ["fsync"]];
const OVER = /\b(ends|ended|finished|back|reconnected|is up|caught up|again|accepted|in all)\b/;
const RARE = ["restart", "memory", "persistence", "replication", "cluster", "clients", "long_turn", "throttled"];
const POINTS = 200; // per line; /r returns at most 1500 numbers
const past = { span: 3600, until: "", moment: null };

/** Returns the end of the range in Unix seconds: the server's current time, or the latest occurrence of the chosen
 * time. */
function endOfRange() {
    const now = new Date(Date.now() + frame.ahead), [hour, minute] = past.until.split(":").map(Number);
    if (!past.until)
        return Math.floor(now / 1000);
    const then = new Date(now);
    then.setHours(hour, minute, 0, 0);
    if (then > now)
        then.setDate(then.getDate() - 1);
    return then / 1000;
}

/** Fetches the events, newest first. Slow commands may fill the newest 100, so serious groups are fetched
 * separately. */
async function eventsOf(age, range) {
    const groups = frame.sentinel ? [] : RARE.map(group => ["GROUP", group]);
    const asked = await Promise.all([...groups, []].map(group =>
        tryAsk(group.length ? 15000 : age, ["HISTORY", "EVENTS", ...range, ...group, "COUNT", "100"])));
    const known = new Map();
    for (const reply of asked) {
        if (reply instanceof Trouble)
            return reply;
        reply.forEach(event => known.set(`${event[0]} ${event[1]} ${event[3]}`, event));
    }
    return [...known.values()].sort((a, b) => b[0] - a[0]);
}

/** Returns the event's rank among the serious kinds, or -1. */
const gravity = ([, kind, , text]) => OVER.test(text) ? -1 :
    GRAVE.findIndex(([name, pattern]) => name === kind && (!pattern || pattern.test(text)));
const isGrave = event => gravity(event) >= 0;
const eventText = ([, kind, times, text]) =>
    `${kind.replace(/_/g, " ")}: ${text}` + (times > 1 ? ` (${number(times)} times)` : "");

function answerHistory(events) {
    const range = past.until ? `the ${SPANS[past.span]} before ${past.until}` : `the last ${SPANS[past.span]}`;
    const worst = events.filter(isGrave).sort((a, b) => gravity(a) - gravity(b))[0];
    if (events.length === 0)
        return answer("good", `No events in ${range}.`);
    if (!worst)
        return answer("good", `No serious events in ${range}.`);
    const all = events.length < 100 ? events.length : "many";
    return answer("bad", `${clock(worst[0])}, ${eventText(worst)}.`,
        events.length > 1 && ` This is the most serious of ${all} events in ${range}.`);
}

/** Drops the points before the server's first start. timeOf gives a point's Unix time. */
function cropped(series, from) {
    const first = Math.min(...LINES.map(([name]) => firstKnown(series[name])));
    const lines = LINES.filter(([name]) => highest(series[name]) > 0)
        .map(([name, title, write, top]) => ({ title, write, top, values: series[name].slice(first) }));
    const end = endOfRange(), timeOf = i => Math.min(from + (first + i + 0.5) * series.step, end);
    return { lines, n: lines.length && lines[0].values.length, timeOf };
}

function mark(time, shown, kind) {
    const part = (time - shown.timeOf(0)) / (shown.timeOf(shown.n - 1) - shown.timeOf(0) || 1);
    const x = Math.min(Math.max(0, part), 1) * 100 + "%";
    return svg("line", { class: kind, x1: x, x2: x, y1: 0, y2: "100%" });
}

/** Draws stacked lines, with markers for the events and the selected moment. */
function timeline(series, from, events, label) {
    const shown = cropped(series, from), at = Math.min(past.moment ?? shown.n, shown.n - 1);
    const now = clock(shown.timeOf(at) * 1000);
    if (shown.n === 0)
        return el("p", {}, "There are no samples for this period.");
    const choose = event => {
        past.moment = Number(event.target.value);
        views.history.refresh();
    };
    return el("div", { class: "timeline", role: "group", "aria-label": label },
        shown.lines.map(({ title, write, top, values }) => el("div", { class: "row" },
            el("span", {}, title, " ", el("b", {}, orUnknown(write)(values[at]))),
            chart(values, write, top, svg("svg", { "aria-hidden": "true" },
                events.filter(([, kind]) => kind !== "slow").map(event =>
                    mark(event[0] / 1000, shown, isGrave(event) ? "event grave" : "event")),
                mark(shown.timeOf(at), shown, "moment"))))),
        el("div", { class: "row" }, el("label", { for: "moment" }, "Time ", el("b", {}, now)),
            el("input", { type: "range", id: "moment", min: 0, max: shown.n - 1, value: at, "aria-valuetext": now,
                oninput: choose })),
        el("div", { class: "row axis", "aria-hidden": "true" }, el("span"), el("small", {}, [0, 0.5, 1].map(part =>
            el("span", {}, clock(shown.timeOf((shown.n - 1) * part) * 1000, shown.n * series.step < 300))))));
}

/** Builds the controls for the length and end of the range. */
function rangeControls(choose) {
    const now = () => {
        document.querySelector("input[type=time]").value = "";
        choose("until", "");
    };
    return el("div", { class: "controls" },
        el("label", {}, "Show the ", el("select", { onchange: event => choose("span", Number(event.target.value)) },
            Object.entries(SPANS).map(([s, text]) =>
                el("option", { value: s, selected: Number(s) === past.span }, text)))),
        el("label", {}, " before ", el("input", { type: "time", value: past.until,
            onchange: event => choose("until", event.target.value) })),
        past.until && el("button", { type: "button", onclick: now }, "Now"));
}

views.history = {
    title: "History", question: "What happened?", ofOneNode: true, every: 5000,
    async show(refresh) {
        this.refresh = refresh;
        const step = Math.ceil(past.span / POINTS), end = endOfRange();
        const to = Math.ceil(end / step) * step, from = to - past.span, last = past.until ? end : to;
        const age = past.until ? 60000 : 4500, range = until => ["FROM", String(from), "TO", String(until)];
        const names = LINES.map(([name]) => name);
        const series = !frame.sentinel && // a Sentinel records only events
            await tryAsk(age, ["HISTORY", "GET", ...names, ...range(to), "POINTS", String(POINTS), "MAX"]);
        const events = await eventsOf(age, range(last));
        const found = events instanceof Trouble ? [] : events;
        const said = events instanceof Trouble ? missing("Events", events) : answerHistory(found);
        const choose = (what, value) => {
            past[what] = value;
            past.moment = null;
            refresh();
        };
        return [said, !frame.sentinel && found.some(isGrave) &&
                el("p", {}, "For a report with the likely cause, run ",
                    command(`${redisCli()} --raw HISTORY REPORT ${from} ${last}`)),
            rangeControls(choose),
            series && orMissing("Metrics", series, () => timeline(series, from, found, said.textContent)),
            found.length > 0 && table("Events, newest first", [
                ["Time", event => el("span", { class: isGrave(event) ? "bad" : null }, clock(event[0]))],
                ["Event", eventText],
            ], found)];
    },
};
