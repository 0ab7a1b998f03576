/* `covey admin selftest`: the order of the steps, and signals. */
#include "client/cli/admin/commands.h"
#include "selftest.h"

#include "client/cli/core/remote.h"
#include "client/cli/core/signals.h"
#include <signal.h>
#include <sys/stat.h>

enum { STEP_SECONDS = 300, STEP_SECONDS_MAX = 24 * 3600, EXIT_SIGNAL = 128 };

/* Signal thread. The first signal begins the cleanup, and the second gives it up. A closed terminal may send two. */
static void on_signal(int number, void *ud)
{
    if (number == SIGWINCH || number == SIGCONT) {
        return;
    }
    if (selftest__interruption() != 0 && number != SIGHUP) {
        signals_exit(number);
    }
    selftest__interrupt(number);
}

static int read_flags(struct selftest *test, struct error *err)
{
    const char *timeout = cli_flag(test->cli, "selftest-timeout"), *images = cli_flag(test->cli, "selftest-images");
    int64_t seconds = STEP_SECONDS;
    struct stat info;
    if (timeout != NULL && parse_i64(timeout, 1, STEP_SECONDS_MAX, &seconds) != 0) {
        return error_invalid(err, "timeout", "--timeout must be a number of seconds from 1 to %d", STEP_SECONDS_MAX);
    }
    if (images != NULL && (stat(images, &info) < 0 || !S_ISDIR(info.st_mode))) {
        return error_invalid(err, "images", "--images must name a directory");
    }
    test->step_ms = seconds * 1000;
    return STATUS_OK;
}

/* Gives the guests that cannot be checked their reason. */
static void plan_guests(struct selftest *test)
{
    test->guest_count = test->member_count * GUEST_KINDS;
    test->guests = arena_alloc(&test->arena, test->guest_count * sizeof *test->guests);
    for (size_t i = 0; i < test->guest_count; i++) {
        struct selftest_guest *guest = &test->guests[i];
        const struct selftest_member *home = &test->members[i / GUEST_KINDS];
        *guest = (struct selftest_guest){.test = test, .kind = (enum selftest_kind)(i % GUEST_KINDS), .home = home};
        arena_init(&guest->arena);
        guest->name = arena_printf(&guest->arena, "%s-%c%zu", test->project, selftest__kind_names[guest->kind][0],
                                   i / GUEST_KINDS + 1);
        if (home->obstacle != NULL) {
            guest->results[CHECK_BOOT].detail = home->obstacle;
        } else if (test->pool == NULL) {
            guest->results[CHECK_BOOT].detail = "there is no storage pool";
        } else if (guest->kind == GUEST_MACHINE && !home->runs_machines) {
            guest->results[CHECK_BOOT].detail = "the member lacks QEMU, or has neither KVM nor vm.emulation";
        }
    }
}

static bool is_needed(const struct selftest *test, enum selftest_kind kind)
{
    for (size_t i = kind; i < test->guest_count; i += GUEST_KINDS) {
        if (test->guests[i].results[CHECK_BOOT].detail == NULL) {
            return selftest__interruption() == 0;
        }
    }
    return false;
}

/* The guests of an image that is missing get its problem as their result. */
static void apply_image_problem(struct selftest *test, enum selftest_kind kind)
{
    const struct selftest_result *problem = &test->images[kind].problem;
    for (size_t i = kind; i < test->guest_count && problem->detail != NULL; i += GUEST_KINDS) {
        if (test->guests[i].results[CHECK_BOOT].detail == NULL) {
            selftest__record(&test->guests[i], CHECK_BOOT, problem->outcome, problem->detail);
        }
    }
}

static void prepare_images(struct selftest *test, void (*step)(struct selftest *test, enum selftest_kind kind))
{
    for (enum selftest_kind kind = 0; kind < GUEST_KINDS; kind++) {
        if (is_needed(test, kind)) {
            step(test, kind);
            apply_image_problem(test, kind);
        }
    }
}

static void note_cleanup(struct selftest *test, int status, const struct error *err)
{
    if (status != STATUS_OK && test->cleanup.outcome != OUTCOME_FAILED) {
        test->cleanup = (struct selftest_result){OUTCOME_FAILED, arena_strdup(&test->arena, err->text)};
    }
}

/* Failed checks and a failed cleanup are results, not errors. */
static int run_checks(struct selftest *test, struct error *err)
{
    struct error removal = ERROR_INIT;
    int status = STATUS_OK;
    test->cleanup = (struct selftest_result){OUTCOME_PASSED, "nothing of this run is left"};
    prepare_images(test, selftest__build_image);
    if (is_needed(test, GUEST_CONTAINER) || is_needed(test, GUEST_MACHINE)) {
        status = selftest__open_project(test, err);
        if (status == STATUS_OK) {
            prepare_images(test, selftest__upload_image);
            selftest__check_guests(test);
        }
        selftest__progress(test, "Removing the project %s", test->project);
        note_cleanup(test, selftest__close_project(test, status == STATUS_OK, &removal), &removal);
    }
    note_cleanup(test, selftest__remove_directories(test, &removal), &removal);
    return status;
}

static int conclude(struct selftest *test, struct error *err)
{
    size_t counts[OUTCOME_COUNT] = {0};
    const int interruption = selftest__interruption();
    if (interruption == SELFTEST_DISPLACED) {
        return error_set(err, STATUS_ABORTED, "Another selftest or a user has removed the project %s during this run",
                         test->project);
    }
    selftest__report(test, counts);
    if (interruption != 0) {
        test->cli->exit_code = EXIT_SIGNAL + interruption;
    } else if (counts[OUTCOME_FAILED] > 0) {
        test->cli->exit_code = 1;
    } else if (counts[OUTCOME_PASSED] == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Nothing could be checked");
    }
    return STATUS_OK;
}

static int run_selftest(struct selftest *test, struct error *err)
{
    if (read_flags(test, err) != STATUS_OK || cli_connect(test->cli, "local", &test->client, err) != STATUS_OK ||
        selftest__survey(test, err) != STATUS_OK) {
        return (int)err->code;
    }
    plan_guests(test);
    signals_set_farewell("The next \"covey admin selftest\" removes what is left.");
    signals_handle(on_signal, NULL);
    selftest__remove_leftovers(test);
    const int status = run_checks(test, err);
    signals_handle(NULL, NULL);
    signals_set_farewell(NULL);
    if (status != STATUS_OK) {
        return status;
    }
    return conclude(test, err);
}

int run_admin_selftest(struct cli *cli, struct error *err)
{
    struct selftest test = {.cli = cli, .directory_lock = -1, .keeper = THREAD_GROUP_INIT};
    arena_init(&test.arena);
    random_hex(test.id, SELFTEST_ID_BYTES);
    test.project = arena_printf(&test.arena, SELFTEST_PREFIX "%s", test.id);
    const int status = run_selftest(&test, err);
    for (size_t i = 0; i < test.guest_count; i++) {
        arena_clear(&test.guests[i].arena);
    }
    json_decref(test.network.nic);
    arena_clear(&test.arena);
    return status;
}
