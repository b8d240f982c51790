/* ouro-shared-sim: runs seeds of the shared table's simulation (shared_world.h). */
#include <inttypes.h>
#include <stdio.h>

#include "common/num.h"
#include "tests/sim/shared_world.h"

static const char usage[] = "Usage: ouro-shared-sim [--seed FIRST] [--runs N] [--verbose] [--json]\n"
                            "Checks the guarantees of shared users and settings under random faults.\n";

struct options {
    uint64_t seed, runs;
    bool verbose, json;
};

static bool parse(int argc, char **argv, struct options *o)
{
    for (int i = 1; i < argc; i++) {
        struct bytes word = bytes_of_str(argv[i]);
        uint64_t *number = bytes_is(word, "--seed") ? &o->seed : NULL;
        number = bytes_is(word, "--runs") ? &o->runs : number;
        if (bytes_is(word, "--verbose"))
            o->verbose = true;
        else if (bytes_is(word, "--json"))
            o->json = true;
        else if (!number || ++i == argc || !num_parse_u64(bytes_of_str(argv[i]), number))
            return false;
    }
    return true;
}

int main(int argc, char **argv)
{
    enum { PROGRESS_RUNS = 5000 };
    struct options o = { .seed = 1, .runs = 1 };
    if (!parse(argc, argv, &o)) {
        bool is_help = strcmp(argv[1], "--help") == 0;
        (void)fputs(usage, is_help ? stdout : stderr);
        return is_help ? 0 : 2;
    }
    uint64_t failures = 0;
    uint64_t commits = 0;
    for (uint64_t i = 0; i < o.runs; i++) {
        struct buf failure = BUF_INIT(BUF_UNLIMITED);
        if (!shared_play(o.seed + i, o.verbose, &failure, &commits)) {
            (void)fflush(stdout);
            (void)fprintf(stderr, "seed %" PRIu64 ": %s\n", o.seed + i, buf_cstr(&failure));
            failures++;
        }
        buf_done(&failure);
        if ((i + 1) % PROGRESS_RUNS == 0 && i + 1 < o.runs)
            (void)fprintf(stderr, "%" PRIu64 " of %" PRIu64 " runs\n", i + 1, o.runs);
    }
    (void)printf(o.json ? "{\"runs\": %" PRIu64 ", \"commits\": %" PRIu64 ", \"failures\": %" PRIu64 "}\n"
                        : "%" PRIu64 " runs, %" PRIu64 " committed changes, %" PRIu64 " failures\n",
                 o.runs, commits, failures);
    return failures > 0;
}
