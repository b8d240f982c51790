/* The Doctor view: findings and their fixes. */

const WORDS = { error: "bad", warning: "note", note: "note" };

/** Renders a fix as a copyable command or as a sentence. */
const cure = text => /^([A-Z]{3}|sysctl|echo|redis-cli|ouro-slots)/.test(text) && !/[;,:] | instead | or | with /.test(text) ?
    command(text) : text[0].toUpperCase() + text.slice(1) + ".";

const finding = f => el("li", { class: "finding " + (WORDS[f.severity] || "note") },
    el("h2", {}, el("span", { class: "mark", "aria-hidden": "true" }), f.say),
    f.do && el("p", {}, cure(f.do)),
    el("p", { class: "small" }, `${f.state === "ended" ? "resolved" : f.severity}, ${f.id}, since ${clock(f.since, false)}`,
        f.nodes && `, on ${f.nodes.map(addressOf).join(", ")}`));

views.doctor = {
    title: "Doctor", question: "What needs attention?", every: 5000,
    async show() {
        const cluster = frame.clustered && await askCluster(4900).catch(asTrouble);
        const lists = cluster.nodes ? await askAllFindings(cluster) : [], gaps = unanswered("Findings", lists);
        const findings = cluster.nodes ? mergeFindings(lists) : await ask(15000, ["DOCTOR", "LIST"]);
        if (findings.length === 0 && cluster.health?.reasons?.length > 0)
            return [status("note", `The cluster is ${cluster.health.state}.`, reasonLines(cluster.health)), gaps];
        if (findings.length === 0)
            return [gaps ? answer("note", "Not all nodes could be checked.") : answer("good", "No problems were found."),
                gaps,
                el("p", {}, "To list the checks, run ", command("DOCTOR CHECKS"))];
        const count = severity => findings.filter(f => f.severity === severity).length;
        const counts = Object.keys(WORDS).filter(count).map(severity => several(count(severity), severity));
        return [answer(count("error") ? "bad" : "note", counts.join(", "), "."), gaps,
            el("ol", { class: "findings" }, findings.map(finding))];
    },
};
