/* Charts: lines over time, scales and bars. Each has a sentence as its accessible name. */

/* A value is null if the server was down or has no sample yet. An aggregate of no values is also null. */
const known = values => (values || []).filter(v => v !== null);
const highest = values => known(values).length ? Math.max(...known(values)) : null;
const sum = values => values.reduce((all, v) => all + v, 0);
const mean = values => known(values).length ? sum(known(values)) / known(values).length : null;
const latest = values => known(values).pop() ?? null;
/** Returns the index of the first value that is not null. */
const firstKnown = values => {
    const i = (values || []).findIndex(v => v !== null);
    return i < 0 ? Infinity : i;
};
const orUnknown = write => v => v === null || v === undefined ? "unknown" : write(v);

/** Draws the values on a scale from 0 to `top`, with gaps for null. */
function line(values, top) {
    const height = 100, scale = height / (top || 1), n = Math.max(values.length - 1, 1);
    const at = (v, i) => i + " " + (height - Math.min(v, top || 1) * scale).toFixed(1);
    let path = "", area = "", from = -1;
    values.forEach((v, i) => {
        const first = v !== null && (i === 0 || values[i - 1] === null);
        const last = v !== null && (i === values.length - 1 || values[i + 1] === null);
        if (v === null)
            return;
        if (first)
            from = i;
        path += (first ? "M" : "L") + at(v, i);
        area += (first ? `M${i} ${height}L` : "L") + at(v, i);
        if (last)
            area += `L${i} ${height}Z`;
        if (last && from === i)
            path += "h.01"; // a single point
    });
    return svg("svg", { viewBox: `0 0 ${n} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true" },
        svg("path", { class: "grid", d: `M0 0H${n}M0 ${height / 2}H${n}M0 ${height}H${n}` }),
        svg("path", { class: "area", d: area }), svg("path", { class: "line", d: path }));
}

/** Returns the smallest round number that is at least `v` and whose half is round too. */
function roundTop(v, write) {
    const unit = write === bytes && v > 0 ? 1024 ** Math.floor(Math.log(v) / Math.log(1024)) : 1;
    const least = write === duration ? 0.001 : 2, scaled = Math.max(v / unit, unit > 1 ? 1 : least);
    const power = 10 ** Math.floor(Math.log10(scaled));
    return [1, 2, 4, 6, 8, 10].find(m => m * power >= scaled * 0.999999) * power * unit;
}

/** Draws a value axis and the line next to it. Without `top`, the axis fits the values. */
function chart(values, write, top, ...overlay) {
    const end = top || roundTop(highest(values) ?? 0, write);
    return el("div", { class: "chart" },
        el("div", { class: "values", "aria-hidden": "true" },
            [end, end / 2, 0].map(v => el("span", {}, v ? write(v) : 0))),
        el("div", { class: "plot" }, line(values, end), overlay));
}

/** Draws a metric's current value and recent history, with `step` seconds between the values. `bad` highlights it,
 * and `none` replaces a missing value. */
function tile({ title, now, values, step, write, top, bad, none }) {
    const shown = (values || []).slice(firstKnown(values)), text = now === null && none || orUnknown(write)(now);
    const label = `${title}: ${text}, peak ${orUnknown(write)(highest(values))}`;
    return el("figure", { class: bad ? "tile bad" : "tile", role: "img", "aria-label": label },
        el("figcaption", {}, title), el("strong", {}, text), chart(shown, write, top),
        el("small", { class: "times" }, shown.length > 1 && [el("span", {}, duration(shown.length * step) + " ago"),
            el("span", {}, "now")]));
}

/** Draws a value with a bar that is filled to `share`. */
const meter = (share, text, color) => el("span", { class: "meter" }, el("span", {}, text),
    svg("svg", { "aria-hidden": "true" }, svg("rect", { class: "track", width: "100%", height: "100%", rx: 2 }),
        svg("rect", { class: color, width: Math.min(share, 1) * 100 + "%", height: "100%", rx: 2 })));

/* A logarithmic scale of ages, from 1 ms to an hour. */
const AGES = [[0.001, "1 ms"], [0.01, ""], [0.1, "0.1 s"], [1, "1 s"], [10, ""], [60, "1 min"], [3600, "1 h"]];
const placeOfAge = s => Math.log10(Math.min(Math.max(s, 0.001), 3600) * 1000) / Math.log10(3.6e6) * 100;

/** rows: { name, age (s; null: unknown), text, bad }. */
function ages(label, rows) {
    const x = s => placeOfAge(s) * 0.94 + 3 + "%";
    const scale = el("div", { class: "age scale" }, el("span"), svg("svg", {},
        AGES.map(([s, text]) => text && svg("text", { x: x(s), y: 13, "text-anchor": "middle" }, text))));
    return el("div", { class: "ages", role: "img", "aria-label": label }, rows.map(row =>
        el("div", { class: row.bad ? "age bad" : "age" }, el("span", {}, row.name), svg("svg", {},
            AGES.map(([s]) => svg("line", { class: "tick", x1: x(s), x2: x(s), y1: 3, y2: 25 })),
            row.age === null ? svg("text", { x: "3%", y: 18 }, row.text) : [
                svg("line", { class: "way", x1: x(0), x2: x(row.age), y1: 14, y2: 14 }),
                row.bad ? svg("rect", { x: x(row.age), y: 8, width: 12, height: 12, transform: "translate(-6 0)" })
                    : svg("circle", { cx: x(row.age), cy: 14, r: 6 }),
            ]), el("b", {}, row.age === null ? "" : row.text))), scale);
}

/** Draws horizontal bars, one column per title. rows: { name, values: a number for each title }. */
function bars(label, titles, rows, write) {
    const top = Math.max(...rows.flatMap(row => row.values), 1e-9);
    return el("div", { class: "bars", role: "img", "aria-label": label },
        el("div", { class: "bar head" }, el("span"), titles.map(title => el("span", {}, title))),
        rows.map(row => el("div", { class: "bar" }, el("span", {}, row.name), row.values.map((v, i) =>
            el("span", {}, svg("svg", { "aria-hidden": "true" },
                svg("rect", { class: i ? "after" : "before", width: v / top * 100 + "%", height: "100%", rx: 2 })),
            el("small", {}, write(v)))))));
}
