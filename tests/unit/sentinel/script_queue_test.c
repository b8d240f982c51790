/* Notification scripts: retries, the time limit and the limits of the queue. */
#include "common/stat.h"
#include "tests/unit/sentinel/world.h"

TestSuite(sentinel_scripts, .timeout = 10);

static struct sentinel *machine;
static struct sentinel_actions actions;
static struct sentinel_env env = { 1000000, 1000000 };
static struct {
    int runs, kills, errors;
    uint32_t script; /* the last one that was started */
    char text[128];  /* and its last argument */
} seen;

static void record(void)
{
    for (const struct sentinel_action *a = actions.v; a < actions.v + actions.n; a++) {
        seen.kills += a->kind == SENTINEL_KILL;
        seen.errors += a->kind == SENTINEL_EVENT && strcmp(a->name, "-script-error") == 0;
        if (a->kind != SENTINEL_RUN)
            continue;
        seen.runs++;
        seen.script = a->script;
        (void)snprintf(seen.text, sizeof(seen.text), "%s", a->argv[2]);
    }
}

static void step(struct sentinel_event e)
{
    e.env = env;
    sentinel_step(machine, &e, &actions);
    record();
}

static void run_for(msec_t ms)
{
    for (msec_t end = env.now + ms; env.now < end; env.now += 100)
        step((struct sentinel_event){ .kind = SENTINEL_TICK });
}

static void script_ends(int status, int signo)
{
    step((struct sentinel_event){ .kind = SENTINEL_ENDED, .script = seen.script, .status = status, .signo = signo });
}

static bool any_program(const char *path)
{
    return true;
}

/* The +monitor event starts one script. The master never goes down, so there is no other event. */
static void setup(void)
{
    const struct bytes monitor[] = { BYTES("monitor"), BYTES("m"), BYTES("127.0.0.1"), BYTES("7000"), BYTES("2") };
    const struct bytes down[] = { BYTES("down-after-milliseconds"), BYTES("m"), BYTES("1000000000") };
    const struct bytes script[] = { BYTES("notification-script"), BYTES("m"), BYTES("/notify") };
    const char *error = NULL;
    machine = sentinel_new(&(struct sentinel_config){ .executable = any_program },
                           (const unsigned char[SENTINEL_SEED_BYTES]){ 1 });
    const struct sentinel_line lines[] = { { 5, monitor }, { 3, down }, { 3, script } };
    cr_assert_eq(sentinel_load(machine, 3, lines, &error), -1);
    sentinel_start(machine, &env, &actions);
    run_for(100);
    cr_assert_eq(seen.runs, 1);
}

static void teardown(void)
{
    sentinel_free(machine);
    sentinel_actions_done(&actions);
}

Test(sentinel_scripts, status_1_is_tried_ten_times_with_a_doubling_delay, .init = setup, .fini = teardown)
{
    for (int tries = 1; tries < 10; tries++) {
        script_ends(1, 0);
        run_for(30000 << (tries - 1));
        cr_assert_eq(seen.runs, tries);
        run_for(100);
        cr_assert_eq(seen.runs, tries + 1);
    }
    cr_assert_eq(seen.errors, 0);
    script_ends(1, 0);
    cr_assert_eq(seen.errors, 1);
}

Test(sentinel_scripts, a_slow_script_is_killed_and_tried_again_but_status_2_is_final, .init = setup, .fini = teardown)
{
    run_for(59000);
    cr_assert_eq(seen.kills, 0);
    run_for(5000);
    cr_assert_eq(seen.kills, 1);
    script_ends(0, 9);
    run_for(31000);
    script_ends(2, 0);
    run_for(200000);
    cr_assert(seen.runs == 2 && seen.errors == 1);
}

Test(sentinel_scripts, a_full_queue_drops_the_oldest_waiting_job, .init = setup, .fini = teardown)
{
    for (int quorum = 1; quorum <= 300; quorum++) {
        char value[16];
        (void)snprintf(value, sizeof(value), "%d", quorum);
        const struct bytes set[] = { BYTES("sentinel"), BYTES("set"), BYTES("m"), BYTES("quorum"),
                                     bytes_of_str(value) };
        struct writer_buf reply;
        writer_buf_init(&reply, 2);
        cr_assert(sentinel_command(machine, &env, 5, set, &reply.w, &actions));
        writer_buf_done(&reply);
    }
    run_for(1000);
    cr_assert_eq(seen.runs, 16);
    cr_assert_str_eq(seen.text, "master m 127.0.0.1 7000 quorum 60", "46 to 300 were kept, and 15 of them run");
    struct buf info = BUF_INIT(BUF_UNLIMITED);
    sentinel_info(machine, env.now, &(struct stat_out){ STAT_TO_INFO, &info });
    cr_assert(strstr(buf_cstr(&info), "sentinel_running_scripts:16\r\nsentinel_scripts_queue_length:256\r\n"));
    buf_done(&info);
}
