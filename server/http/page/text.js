/* Formats numbers and times, and builds elements. User-supplied text enters the page only as text nodes. */

const grouped = new Intl.NumberFormat("en-US");

/** Formats with at least two significant digits: 0.12, 3.1, 41, 41,200. */
function number(v) {
    if (v === 0 || Math.abs(v) >= 10)
        return grouped.format(Math.round(v));
    return grouped.format(Number(v.toPrecision(2)));
}

function withUnit(v, units, step) {
    let i = 0;
    while (i < units.length - 1 && Math.abs(v) >= step * 0.9995)
        v /= step, i++;
    return number(v) + "\u00a0" + units[i]; // a no-break space
}

const bytes = v => withUnit(v, ["B", "KB", "MB", "GB", "TB"], 1024);
const percent = v =>
    (v > 0 && v < 0.0005 ? "< 0.1" : number(v < 0.1 ? Math.round(v * 1000) / 10 : v * 100)) + "%";

/** Formats seconds: "2.1 ms", "6.5 s", "4 min", "3 h", "12 days". */
function duration(s) {
    const units = [["days", 86400], ["h", 3600], ["min", 60]], long = units.find(([, length]) => s >= 2 * length);
    if (long)
        return Math.floor(s / long[1]) + "\u00a0" + long[0];
    return s >= 1 || s < 1e-6 ? number(s < 1 ? 0 : s) + "\u00a0s" : withUnit(s * 1e6, ["µs", "ms"], 1000);
}

function clock(ms, withSeconds = true) {
    const t = new Date(ms), today = new Date().toDateString() === t.toDateString();
    const time = t.toLocaleTimeString("en-GB", withSeconds ? {} : { hour: "2-digit", minute: "2-digit" });
    return today ? time : t.toLocaleDateString("en-GB", { day: "numeric", month: "short" }) + " " + time;
}

const several = (n, one, many = one + "s") => number(n) + " " + (n === 1 ? one : many);

const cut = (text, n) => text.length > n ? text.slice(0, n) + "..." : text;

/* ---- elements ---- */

const SVG = "http://www.w3.org/2000/svg";

function make(node, props, children) {
    for (const [name, v] of Object.entries(props || {})) {
        if (name.startsWith("on"))
            node[name] = v;
        else if (v !== null && v !== undefined && v !== false)
            node.setAttribute(name, v === true ? "" : v);
    }
    node.append(...children.flat(Infinity).filter(child => child !== null && child !== undefined && child !== false));
    return node;
}

const el = (name, props, ...children) => make(document.createElement(name), props, children);
const svg = (name, props, ...children) => make(document.createElementNS(SVG, name), props, children);

/** Updates `old` in place to match `now`, which preserves focus, selection and scroll position. */
function patch(old, now) {
    if (old.nodeType !== now.nodeType || old.nodeName !== now.nodeName) {
        old.replaceWith(now);
        return;
    }
    if (old.nodeType === Node.TEXT_NODE) {
        if (old.data !== now.data)
            old.data = now.data;
        return;
    }
    for (const { name } of [...old.attributes])
        if (!now.hasAttribute(name))
            old.removeAttribute(name);
    for (const { name, value } of now.attributes)
        if (old.getAttribute(name) !== value)
            old.setAttribute(name, value);
    for (const event of ["onclick", "onchange", "oninput", "onkeydown", "onpointermove"])
        old[event] = now[event];
    const olds = [...old.childNodes], nows = [...now.childNodes];
    nows.forEach((child, i) => olds[i] ? patch(olds[i], child) : old.append(child));
    olds.slice(nows.length).forEach(child => child.remove());
}

/* ---- parts of all views ---- */

/** The views by name: title, question, every (refresh ms), show(refresh) for the elements, and optionally
 * drawn(main) and ofOneNode. */
const views = {};

/** Builds a view's one-sentence summary. `mark` is "good", "note" or "bad". */
const answer = (mark, ...text) =>
    el("p", { class: "answer " + mark }, el("span", { class: "mark", "aria-hidden": "true" }), ...text);

/** Explains why something cannot be shown, instead of showing a zero. */
const missing = (what, trouble) => el("p", { class: "missing" }, what + ": " +
    trouble.message.replace(/^ERR unknown (sub)?command.*/is,
        "That node does not provide this data. It may run Redis, Valkey or an earlier version of Ouro."));

/** Renders a result of tryAsk, or its error. */
const orMissing = (what, reply, show) => reply instanceof Trouble ? missing(what, reply) : show(reply);

/** A column is [title, function of a row, optional "number"]. On narrow screens, rows are styled as blocks, which
 * removes their table semantics, so the ARIA roles are explicit. */
function table(caption, columns, rows, classOf = () => null) {
    return el("table", { role: "table" }, el("caption", {}, caption),
        el("thead", { role: "rowgroup" }, el("tr", { role: "row" },
            columns.map(([title, , kind]) => el("th", { role: "columnheader", scope: "col", class: kind }, title)))),
        el("tbody", { role: "rowgroup" }, rows.map(row => el("tr", { role: "row", class: classOf(row) },
            columns.map(([title, of, kind]) =>
                el("td", { role: "cell", "data-title": title, class: kind }, of(row)))))));
}

/** Copies the text to the clipboard. Browsers forbid that without HTTPS; the text is then selected instead. */
async function copy(button, text, shown) {
    const before = button.dataset.text || button.textContent;
    button.dataset.text = before;
    try {
        await navigator.clipboard.writeText(text);
        button.textContent = "Copied";
    } catch {
        getSelection().selectAllChildren(shown);
        button.textContent = "Press Ctrl-C to copy";
    }
    setTimeout(() => button.textContent = before, 2000);
}

function command(text) {
    const code = el("code", {}, text);
    return el("span", { class: "command" }, code,
        el("button", { type: "button", "aria-label": "Copy " + text,
            onclick: event => copy(event.target, text, event.target.previousSibling) }, "Copy"));
}

/** The start of a command line for the server that is shown. */
function redisCli() {
    const { ip, port } = frame.nodes.find(node => node.id === shownNode()) || { ip: location.hostname, port: frame.port };
    return `redis-cli -h ${ip.replace(/[^\w.:-]/g, "")} -p ${port}`;
}
