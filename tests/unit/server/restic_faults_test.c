/* The lines in which restic reports failed requests, and which of them are worth repeating. */
#include "server/model/backups/restic_faults.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

static bool is_lasting(const char *pause, const char *cause)
{
    char line[512];
    struct restic_fault fault;
    snprintf(line, sizeof line, "Save(<lock/0123456789>) returned error, retrying after %s: %s", pause, cause);
    assert_true(restic_fault_parse(line, &fault));
    assert_true(fault.is_of_lock && !fault.is_final);
    return restic_fault_is_lasting(&fault);
}

static void a_final_failure_names_its_file(void **state)
{
    struct restic_fault fault;
    assert_true(restic_fault_parse("Load(<data/0123456789>, 17, 0) failed: Access Denied (really)\n", &fault));
    assert_true(fault.is_final && !fault.is_list && !fault.is_of_lock);
    assert_string_equal(fault.action, "read data/0123456789");
    assert_string_equal(fault.pack, "0123456789");
    assert_string_equal(fault.cause, "Access Denied (really)");
    assert_true(restic_fault_parse("List(snapshot) failed: open: permission denied", &fault));
    assert_true(fault.is_list);
    assert_string_equal(fault.pack, "");
}

static void other_lines_are_no_faults(void **state)
{
    struct restic_fault fault;
    assert_false(restic_fault_parse("Load(<data/0123456789>, 17, 0) operation successful after 1 retries", &fault));
    assert_false(restic_fault_parse("error: open /backup/Load(<data/0>) failed: no such file", &fault));
    assert_false(restic_fault_parse("Load(<", &fault));
    assert_false(restic_fault_parse("", &fault));
}

static void a_permanent_error_lasts_at_once(void **state)
{
    assert_true(is_lasting("552.3ms", "open /repository/locks/0-tmp-1: read-only file system"));
    assert_true(is_lasting("1.2s", "write /repository/data/00/0-tmp-1: disk quota exceeded"));
    assert_true(is_lasting("1.2s", "open /repository/locks/0-tmp-1: transport endpoint is not connected"));
    assert_true(is_lasting("1.2s", "client.PutObject: The Access Key Id you provided does not exist in our records."));
    assert_true(is_lasting("1.2s", "The operation is not valid for the object's storage class"));
    assert_true(is_lasting("1.2s", "Put \"https://a/b\": tls: failed to verify certificate: x509: it has expired"));
}

static void an_outage_never_lasts(void **state)
{
    assert_false(is_lasting("1m3.2s", "Put \"https://a/disabled/b\": dial tcp 127.0.0.1:9000: connection refused"));
    assert_false(is_lasting("48s", "client.PutObject: 503 Service Unavailable"));
    assert_false(is_lasting("48s", "client.PutObject: Please reduce your request rate."));
    assert_false(is_lasting("48s", "Service is unable to handle request."));
    assert_false(is_lasting("48s", "unexpected EOF"));
}

static void an_unknown_error_gets_a_few_attempts(void **state)
{
    assert_false(is_lasting("952.3ms", "input/output error"));
    assert_false(is_lasting("7.9s", "input/output error"));
    assert_true(is_lasting("16.1s", "input/output error"));
    assert_true(is_lasting("1m3.2s", "Your account is in arrears"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_final_failure_names_its_file),       cmocka_unit_test(other_lines_are_no_faults),
        cmocka_unit_test(a_permanent_error_lasts_at_once),      cmocka_unit_test(an_outage_never_lasts),
        cmocka_unit_test(an_unknown_error_gets_a_few_attempts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
