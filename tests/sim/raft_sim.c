/* covey-sim: runs each seed in a child process and prints what the seeds reached; see README.md. */
#include "sim.h"

#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { EXIT_USAGE = 2, EXIT_NOT_REACHED = 3 };

struct sim sim;

static const char *const counter_names[COUNTERS] = {
    [COUNT_COMMITTED] = "committed entries",
    [COUNT_ELECTIONS] = "elections",
    [COUNT_LOST_FRAMES] = "lost frames",
    [COUNT_CRASHES] = "crashes",
    [COUNT_DAMAGED_LOGS] = "starts with a damaged log",
    [COUNT_TRUNCATIONS] = "truncations",
    [COUNT_SNAPSHOTS] = "snapshots taken",
    [COUNT_INSTALLS] = "snapshots installed",
    [COUNT_DEFERRED_INSTALLS] = "installations deferred",
    [COUNT_SNAPSHOT_STARTS] = "starts from a snapshot",
    [COUNT_ADDITIONS] = "members added",
    [COUNT_PROMOTIONS] = "voters promoted",
    [COUNT_DEMOTIONS] = "voters demoted",
    [COUNT_REMOVALS] = "members removed",
    [COUNT_TRANSFERS] = "leadership transfers",
    [COUNT_LOST_LEADERS] = "leaders lost during a change",
};

struct options {
    uint64_t seeds, first, seconds, members, reach;
};

static uint64_t number_parse(const char *text, int64_t max)
{
    int64_t value;
    if (parse_i64(text, 1, max, &value) != 0) {
        fprintf(stderr, "covey-sim: %s is not a number from 1 to %" PRId64 "\n", text, max);
        exit(EXIT_USAGE);
    }
    return (uint64_t)value;
}

static struct options options_parse(int argc, char **argv)
{
    static const struct option known[] = {{"seeds", required_argument, NULL, 'n'},
                                          {"first", required_argument, NULL, 'f'},
                                          {"seconds", required_argument, NULL, 's'},
                                          {"members", required_argument, NULL, 'm'},
                                          {"reach", required_argument, NULL, 'r'},
                                          {"verbose", no_argument, NULL, 'v'},
                                          {NULL, 0, NULL, 0}};
    struct options options = {.seeds = 20, .first = 1, .seconds = 60};
    for (int option; (option = getopt_long(argc, argv, "n:f:s:m:r:v", known, NULL)) != -1;) {
        switch (option) {
        case 'n':
            options.seeds = number_parse(optarg, 1000000000);
            break;
        case 'f':
            options.first = number_parse(optarg, INT64_MAX / 2);
            break;
        case 's':
            options.seconds = number_parse(optarg, 100000);
            break;
        case 'm':
            options.members = number_parse(optarg, MEMBERS_MAX);
            break;
        case 'r':
            options.reach = number_parse(optarg, INT64_MAX);
            break;
        case 'v':
            sim.verbose = true;
            break;
        default:
            fprintf(stderr,
                    "usage: covey-sim [--seeds N] [--first N] [--seconds N] [--members 1..%d] [--reach N]"
                    " [--verbose]\n",
                    MEMBERS_MAX);
            exit(EXIT_USAGE);
        }
    }
    return options;
}

/* A follower that receives a vote result reads candidate_state.in_pre_vote, which in libraft's union is the second byte
 * of the pointer to its leader's address. Both outcomes are safe, but a run must not depend on where the heap is. */
static void *heap_malloc(void *data, size_t size)
{
    void *block = xmalloc(size);
    if (((uintptr_t)block & 0xff00) != 0) {
        return block;
    }
    void *other = heap_malloc(data, size);
    free(block);
    return other;
}

static bool seed_passes(unsigned seconds)
{
    int status;
    pid_t child = fork();
    covey_assert(child >= 0);
    if (child == 0) {
        scenario_run(seconds);
        _exit(EXIT_SUCCESS);
    }
    covey_assert(waitpid(child, &status, 0) == child);
    if (WIFSIGNALED(status)) {
        printf("seed %" PRIu64 " fails: a member's process dies (%s)\n", sim.seed, strsignal(WTERMSIG(status)));
    }
    return status == 0;
}

int main(int argc, char **argv)
{
    struct options options = options_parse(argc, argv);
    static struct raft_heap heap;
    heap = *raft_heap_get();
    heap.malloc = heap_malloc;
    raft_heap_set(&heap);
    setvbuf(stdout, NULL, _IOLBF, 0);
    sim.counters =
        mmap(NULL, COUNTERS * sizeof *sim.counters, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    covey_assert(sim.counters != MAP_FAILED);
    for (sim.seed = options.first; sim.seed < options.first + options.seeds; sim.seed++) {
        sim.member_count = options.members != 0 ? (unsigned)options.members : sim.seed % 2 == 0 ? 3 : 5;
        if (!seed_passes((unsigned)options.seconds)) {
            return EXIT_FAILURE;
        }
    }
    int status = EXIT_SUCCESS;
    printf("%" PRIu64 " seeds of %" PRIu64 " s pass:\n", options.seeds, options.seconds);
    for (int i = 0; i < COUNTERS; i++) {
        bool reached = sim.counters[i] >= options.reach;
        printf("%10" PRIu64 " %s%s\n", sim.counters[i], counter_names[i], reached ? "" : ": too few");
        status = reached ? status : EXIT_NOT_REACHED;
    }
    return status;
}
