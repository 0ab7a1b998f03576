/* The selftest's progress on standard error, and its report on standard output. */
#include "selftest.h"

#include "client/cli/core/commit.h"
#include "covey/version.h"
#include <string.h>

enum { TIME_TEXT_SIZE = 40, DETAIL_INDENT = 6 };

const char *const selftest__kind_names[GUEST_KINDS] = {"container", "machine"};
static const char *const check_names[CHECK_COUNT] = {"boot", "storage", "network", "traffic", "move"};
static const char *const outcome_names[OUTCOME_COUNT] = {"not checked", "passed", "FAILED"};

void selftest__progress(const struct selftest *test, const char *fmt, ...)
{
    char line[ERROR_TEXT_MAX];
    va_list args;
    if (test->cli->quiet) {
        return;
    }
    va_start(args, fmt);
    (void)vsnprintf(line, sizeof line, fmt, args);
    va_end(args);
    fprintf(stderr, "%s\n", line);
}

void selftest__record(struct selftest_guest *guest, enum selftest_check check, enum selftest_outcome outcome,
                      const char *detail)
{
    if (outcome != OUTCOME_PASSED && selftest__interruption() != 0) {
        return;
    }
    guest->results[check] = (struct selftest_result){outcome, arena_strdup(&guest->arena, detail)};
    selftest__progress(guest->test, "%s: %s %s: %s", guest->home->name, selftest__kind_names[guest->kind],
                       check_names[check], outcome_names[outcome]);
}

/* Indents the further lines of a detail. */
static void print_result(const struct selftest_result *result)
{
    printf("%-11s  ", outcome_names[result->outcome]);
    for (const char *line = result->detail;; line++) {
        const size_t length = strcspn(line, "\n");
        printf("%.*s\n", (int)length, line);
        line += length;
        if (*line == '\0') {
            return;
        }
        printf("%*s", DETAIL_INDENT, "");
    }
}

/* The checks that have had no turn share one line. */
static void print_guest(const struct selftest_guest *guest, size_t counts[OUTCOME_COUNT])
{
    const char *kind = selftest__kind_names[guest->kind];
    const struct selftest_result *boot = &guest->results[CHECK_BOOT];
    const char *reason = selftest__interruption() != 0 ? "the selftest was interrupted" : "the guest does not run";
    size_t shown = 0;
    if (boot->outcome == OUTCOME_NOT_CHECKED && boot->detail != NULL) {
        reason = boot->detail;
    } else {
        for (; shown < CHECK_COUNT && guest->results[shown].detail != NULL; shown++) {
            printf("  %-9s  %-7s  ", kind, check_names[shown]);
            print_result(&guest->results[shown]);
            counts[guest->results[shown].outcome]++;
        }
    }
    if (shown < CHECK_COUNT) {
        printf("  %-9s  %-7s  ", kind, shown == 0 ? "all" : "others");
        print_result(&(struct selftest_result){OUTCOME_NOT_CHECKED, reason});
        counts[OUTCOME_NOT_CHECKED] += CHECK_COUNT - shown;
    }
}

static void print_removal(const char *label, const struct selftest_result *result, size_t counts[OUTCOME_COUNT])
{
    if (result->detail != NULL) {
        printf("%-11s%s%s\n", label, result->outcome == OUTCOME_FAILED ? "FAILED: " : "", result->detail);
        counts[OUTCOME_FAILED] += result->outcome == OUTCOME_FAILED;
    }
}

void selftest__report(const struct selftest *test, size_t counts[OUTCOME_COUNT])
{
    char now[TIME_TEXT_SIZE];
    time_rfc3339_parts(time_unix_ns() / 1000000000, 0, now, sizeof now);
    printf("Selftest:  covey %s (commit %s), %s\n", COVEY_VERSION, cli_commit, now);
    printf("Pool:      %s%s\n", test->pool != NULL ? "" : "none: ", test->pool_description);
    printf("Network:   %s%s\n", test->network.nic != NULL ? "" : "none: ", test->network.description);
    for (size_t i = 0; i < test->member_count; i++) {
        const struct selftest_member *member = &test->members[i];
        printf("\n%s\n%s", member->name, member->facts != NULL ? member->facts : "");
        for (size_t kind = 0; kind < GUEST_KINDS; kind++) {
            print_guest(&test->guests[i * GUEST_KINDS + kind], counts);
        }
    }
    printf("\n");
    print_removal("Leftovers:", &test->leftovers, counts);
    print_removal("Cleanup:", &test->cleanup, counts);
    printf("Result:    %zu passed, %zu failed, %zu not checked\n", counts[OUTCOME_PASSED], counts[OUTCOME_FAILED],
           counts[OUTCOME_NOT_CHECKED]);
}
