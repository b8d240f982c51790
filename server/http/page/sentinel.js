/* The Masters view of a Sentinel. */

/** "name=mymaster,status=ok,address=127.0.0.1:6379,slaves=1,sentinels=3" */
const fieldsOf = text => Object.fromEntries(text.split(",").map(field => field.split("=")));

function answerMasters(masters) {
    const down = masters.filter(m => m.status !== "ok"), alone = masters.find(m => Number(m.sentinels) < 3);
    if (down.length)
        return answer("bad", `${down[0].name} is down`, down.length > 1 && `, along with ${down.length - 1} more`, ".");
    if (alone)
        return answer("note", `Yes, but ${alone.name} has ${several(Number(alone.sentinels), "Sentinel")}. Three are `,
            "needed to tolerate the loss of one.");
    return answer("good", masters.length === 1 ? "Yes, the master is up." : `Yes, all ${masters.length} masters are up.`);
}

views.masters = {
    title: "Masters", question: "Are the masters up?", every: 2000,
    async show() {
        const now = await info(1500, "sentinel");
        const masters = Object.keys(now).filter(name => /^master\d+$/.test(name)).map(name => fieldsOf(now[name]));
        if (masters.length === 0)
            return [answer("note", "This Sentinel does not monitor any master yet."),
                el("p", {}, command("SENTINEL MONITOR mymaster 127.0.0.1 6379 2"))];
        return [answerMasters(masters),
            table("Masters", [
                ["Name", m => m.name], ["State", m => m.status], ["Address", m => m.address],
                ["Replicas", m => m.slaves, "number"], ["Sentinels", m => m.sentinels, "number"],
            ], masters),
        ];
    },
};
