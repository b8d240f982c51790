/* What should I do? */

const WORDS = { error: "bad", warning: "note", note: "note" };

/** A cure is a command, or a sentence. */
const cure = text => /^([A-Z]{3}|sysctl|echo|redis-cli|ouro-slots)/.test(text) && !/[;,:] | instead | or | with /.test(text) ?
    command(text) : text[0].toUpperCase() + text.slice(1) + ".";

const finding = f => el("li", { class: "finding " + (WORDS[f.severity] || "note") },
    el("h2", {}, el("span", { class: "mark", "aria-hidden": "true" }), f.say),
    f.do && el("p", {}, cure(f.do)),
    el("p", { class: "small" }, `${f.severity}, ${f.id}, since ${clock(f.since, false)}`));

views.doctor = {
    title: "Doctor", question: "What should I do?", every: 60000,
    async show() {
        const findings = await ask(50000, ["DOCTOR", "LIST"]);
        if (findings.length === 0)
            return [answer("good", "Nothing. The doctor has found nothing to mend."),
                el("p", {}, "What it looks at: ", command("DOCTOR CHECKS"))];
        const errors = findings.filter(f => f.severity === "error").length;
        const rest = findings.length - errors;
        const later = rest > 0 && `${errors ? ", and " : " now; "}${several(rest, "thing")} when there is time`;
        const now = errors ? `Mend ${several(errors, "thing")} now` : "Nothing";
        return [answer(errors ? "bad" : "note", now, later, "."),
            el("ol", { class: "findings" }, findings.map(finding))];
    },
};
