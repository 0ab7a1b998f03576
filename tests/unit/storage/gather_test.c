/* Batch sizes and wasted waits in simulated time, with writers that write again as soon as they are answered. */
#include "storage/gather.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

enum {
    MAX = 256,
    ENTRY_US = 1200, /* from the beginning of a batch to its answers */
    WRITE_US = 130,  /* until the next answered writer writes again; the writers share a CPU */
    BATCHES = 2000,
};

struct load {
    struct gather gather;
    int64_t now_us, next_us; /* now; when the next writer comes */
    size_t away, queued;     /* writers with an answer, and those that wait */
    int64_t waited_us;       /* with writes in the queue, but no batch */
};

/* Delivers the writes that arrive before `until_us`. */
static void pass(struct load *load, int64_t until_us)
{
    while (load->away > 0 && load->next_us <= until_us) {
        load->queued++;
        gather_came(&load->gather, load->queued, load->next_us);
        load->next_us += WRITE_US;
        load->away--;
    }
    load->now_us = until_us;
}

static void begin(struct load *load)
{
    int64_t left;
    if (load->queued == 0) {
        pass(load, load->next_us);
    }
    while ((left = gather_left_us(&load->gather, load->queued, MAX, load->now_us)) > 0) {
        int64_t until_us = load->now_us + left;
        if (load->away > 0 && load->next_us < until_us) {
            until_us = load->next_us;
        }
        load->waited_us += until_us - load->now_us;
        pass(load, until_us);
    }
}

/* Writes of a batch, on average. */
static double run(struct load *load, size_t writers)
{
    size_t sum = 0;
    load->away += writers;
    load->next_us = load->now_us + WRITE_US;
    for (int i = 0; i < BATCHES; i++) {
        begin(load);
        const size_t count = load->queued < MAX ? load->queued : MAX;
        assert_true(count > 0);
        gather_taken(&load->gather, count, MAX);
        load->queued -= count;
        pass(load, load->now_us + ENTRY_US);
        gather_ended(&load->gather, load->queued, load->now_us);
        if (load->away == 0) {
            load->next_us = load->now_us + WRITE_US;
        }
        load->away += count;
        sum += count;
    }
    return (double)sum / BATCHES;
}

static void one_never_waits(void **state)
{
    struct load load = {0};
    run(&load, 1);
    assert_int_equal(load.waited_us, 0);
}

static void few_go_together(void **state)
{
    for (size_t writers = 2; writers < GATHER_MANY; writers++) {
        struct load load = {0};
        const double mean = run(&load, writers);
        assert_in_range((int64_t)(mean * 10), writers * 9, writers * 10);
    }
}

/* Independent writers that each write every few milliseconds, and sometimes coincide. */
struct visitors {
    struct gather gather;
    int64_t next_us[10];
    size_t count, queued;
};

/* Delivers the writes that arrive before `until_us`. */
static void visit(struct visitors *them, int64_t until_us)
{
    for (size_t i = 0; i < them->count; i++) {
        while (them->next_us[i] <= until_us) {
            them->queued++;
            gather_came(&them->gather, them->queued, them->next_us[i]);
            them->next_us[i] += 3700 + 530 * (int64_t)i;
        }
    }
}

static void who_writes_now_and_then_is_hardly_waited_for(void **state)
{
    enum { STEP_US = 10 };
    for (size_t count = 2; count <= 10; count += 4) {
        struct visitors them = {.count = count};
        int64_t now_us = 0, waited_us = 0, longest_us = 0;
        for (int i = 0; i < BATCHES; i++) {
            int64_t waits_us = 0;
            for (; them.queued == 0 || gather_left_us(&them.gather, them.queued, MAX, now_us) > 0; now_us += STEP_US) {
                waits_us += them.queued > 0 ? STEP_US : 0;
                visit(&them, now_us);
            }
            waited_us += waits_us;
            longest_us = waits_us > longest_us ? waits_us : longest_us;
            gather_taken(&them.gather, them.queued, MAX);
            them.queued = 0;
            now_us += ENTRY_US;
            visit(&them, now_us);
            gather_ended(&them.gather, them.queued, now_us);
        }
        assert_in_range(longest_us, 1, GATHER_LONG_US + STEP_US);
        assert_in_range(waited_us / BATCHES, 1, 2 * GATHER_LONG_US / GATHER_DOUBTS);
    }
}

static void many_go_by_halves(void **state)
{
    static const size_t writers[] = {32, 64, 256};
    for (size_t i = 0; i < countof(writers); i++) {
        struct load load = {0};
        const double mean = run(&load, writers[i]);
        assert_in_range((int64_t)mean, writers[i] * 2 / 5, writers[i] * 3 / 4);
    }
}

static void one_that_stays_soon_writes_alone(void **state)
{
    struct load load = {0};
    run(&load, 64);
    load.away = load.queued = 0; /* the others have gone */
    load.waited_us = 0;
    run(&load, 1);
    assert_in_range(load.waited_us, 1, 8 * GATHER_QUIET_US);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(one_never_waits), cmocka_unit_test(few_go_together),
                                       cmocka_unit_test(who_writes_now_and_then_is_hardly_waited_for),
                                       cmocka_unit_test(many_go_by_halves),
                                       cmocka_unit_test(one_that_stays_soon_writes_alone)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
