#include "server/commands/data/option_args.h"

bool reply_option_error(const struct option_reader *r)
{
    if (!r->error)
        return false;
    struct call *c = r->context;
    struct bytes word = r->argv[r->error_word];
    const char *gap = strstr(r->error, "%s");
    if (gap)
        resp_errorf(c->w, "%.*s%.*s%s", (int)(gap - r->error), r->error, (int)word.n, word.p, gap + 2);
    else
        reply_error(c, r->error);
    return false;
}
