/* The text form of metrics: families once each, labels escaped, sets of several projects together. */
#include "server/model/instances/metrics.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

struct daemon *the_daemon;

static void families_are_written_once(void **state)
{
    static const struct metrics_owner one = {"default", "c1", "container"}, other = {"mine", "c2", "container"};
    static const char *const cpu[] = {"cpu", "0", "mode", "user", NULL}, *const odd[] = {"device", "a\"b\\c\nd", NULL};
    struct metrics sets[2] = {0};
    const struct metrics *both[] = {&sets[0], &sets[1]};
    struct buf text = {0};
    metrics_add_time(&sets[0], &one, cpu, 1500000000);
    metrics_add(&sets[0], &one, PROCESSES, NULL, 3);
    metrics_add(&sets[1], &other, PROCESSES, NULL, 18446744073709551615U);
    metrics_add(&sets[1], &other, DISK_READS, odd, 0);
    metrics_write(both, 2, "lxd_", &text);
    assert_string_equal(
        text.data, "# HELP lxd_cpu_seconds_total CPU time used, in seconds.\n"
                   "# TYPE lxd_cpu_seconds_total counter\n"
                   "lxd_cpu_seconds_total{cpu=\"0\",mode=\"user\",name=\"c1\",project=\"default\",type=\"container\"} "
                   "1.500000000\n"
                   "# HELP lxd_disk_reads_completed_total Completed read requests.\n"
                   "# TYPE lxd_disk_reads_completed_total counter\n"
                   "lxd_disk_reads_completed_total{device=\"a\\\"b\\\\c\\nd\",name=\"c2\",project=\"mine\",type="
                   "\"container\"} 0\n"
                   "# HELP lxd_procs_total Number of processes and threads.\n"
                   "# TYPE lxd_procs_total gauge\n"
                   "lxd_procs_total{name=\"c1\",project=\"default\",type=\"container\"} 3\n"
                   "lxd_procs_total{name=\"c2\",project=\"mine\",type=\"container\"} 18446744073709551615\n"
                   "# EOF\n");
    buf_free(&text);
    metrics_write(both, 0, "incus_", &text);
    assert_string_equal(text.data, "# EOF\n");
    buf_free(&text);
    metrics_free(&sets[0]);
    metrics_free(&sets[1]);
}

/* One invalid byte would make Prometheus refuse the samples of all instances. */
static void labels_are_utf8(void **state)
{
    static const struct metrics_owner owner = {"default", "c1", "container"};
    struct metrics set = {0};
    metrics_add(&set, &owner, NETWORK_RECEIVE_BYTES, (const char *const[]){"device", "e\xff", NULL}, 1);
    metrics_add(&set, &owner, NETWORK_RECEIVE_BYTES, (const char *const[]){"device", "é", NULL}, 2);
    assert_string_equal(set.samples[NETWORK_RECEIVE_BYTES].data,
                        "{device=\"é\",name=\"c1\",project=\"default\",type=\"container\"} 2\n");
    metrics_free(&set);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(families_are_written_once), cmocka_unit_test(labels_are_utf8)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
