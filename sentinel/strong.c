/* Sentinel as a witness for strong mode (common/witness.h).
 *
 * The messages travel on the hello channel, so they need no other connection or permission. A server consumes what a
 * Sentinel publishes to it, and gives its questions to its own subscribers, which are all of the Sentinels. */
#include "sentinel/inner.h"

enum strong_role strong_role_parse(struct bytes state)
{
    static const struct {
        const char *state;
        enum strong_role role;
    } roles[] = {
        { "off", STRONG_ROLE_OFF },       { "founding", STRONG_ROLE_NEW },        { "master", STRONG_ROLE_MASTER },
        { "member", STRONG_ROLE_MEMBER }, { "candidate", STRONG_ROLE_CANDIDATE },
    };
    for (size_t i = 0; i < sizeof roles / sizeof *roles; i++)
        if (bytes_is(state, roles[i].state))
            return roles[i].role;
    return STRONG_ROLE_UNFIT;
}

static void publish(struct sentinel *s, struct instance *i, struct witness_line line)
{
    char text[WITNESS_LINE_MAX];
    (void)witness_line_format(&line, text);
    (void)ask_instance(s, i, REPLY_IGNORED, "PUBLISH", SENTINEL_HELLO, text, NULL);
}

void strong_announce(struct sentinel *s, struct instance *i)
{
    if (i->strong != STRONG_ROLE_OFF)
        publish(s, i, witness_here(&s->witness));
}

/* The answer depends on no clock, so it is also given in TILT mode. */
void strong_on_line(struct sentinel *s, struct instance *i, const struct witness_line *line)
{
    struct witness_line answer;
    if (line->witness == s->witness.id && witness_answer(&s->witness, line, &answer))
        publish(s, i, answer);
}
