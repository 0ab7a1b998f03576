/* The instance key table: every key of the API is known and validated, and unimplemented ones say so. */
#include "proto/core/core.h"
#include "server/model/instances/key_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/error_text.h"
#include <stdcountof.h>

/* Each key with a value that is taken, and one that is refused with this reason ("" = any text is fine). */
static const struct {
    const char *key, *good, *bad, *reason;
} keys[] = {
    {"agent.nic_config", "true", "maybe", "Invalid value for a boolean \"maybe\""},
    {"backups.keep", "7", "0", "Invalid value for an integer \"0\""},
    {"backups.schedule", "@daily", "@startup", "\"@startup\" is not supported for backups"},
    {"backups.target", "offsite", "a/b",
     "Value must have at most 63 letters, digits, hyphens, dots and underscores, and begin with a letter or digit"},
    {"boot.autostart", "off", "2", "Invalid value for a boolean \"2\""},
    {"boot.autostart.delay", "30", "1s", "Invalid value for an integer \"1s\""},
    {"boot.autostart.priority", "-5", "high", "Invalid value for an integer \"high\""},
    {"boot.host_shutdown_timeout", "60", "1m", "Invalid value for an integer \"1m\""},
    {"boot.stop.priority", "3", "3.5", "Invalid value for an integer \"3.5\""},
    {"cloud-init.network-config", "version: 2", "", ""},
    {"cloud-init.user-data", "#cloud-config\npackages: [vim]", "", ""},
    {"cloud-init.vendor-data", "#cloud-config", "", ""},
    {"cluster.evacuate", "stop", "never", "Invalid value \"never\""},
    {"environment.TERM", "xterm", "a\nb", "Must not have line breaks"},
    {"limits.cpu", "0-1,3", "3-1", "Invalid CPU limit syntax"},
    {"limits.cpu.allowance", "25ms/100ms", "25ms/2000ms", "Invalid allowance: 25ms/2000ms"},
    {"limits.cpu.priority", "0", "11", "Invalid value: must be between 0 and 10, not \"11\""},
    {"limits.disk.priority", "10", "-1", "Invalid value: must be between 0 and 10, not \"-1\""},
    {"limits.hugepages.64KB", "64MB", "x", "Invalid value: not a size \"x\""},
    {"limits.hugepages.1MB", "64MB", "x", "Invalid value: not a size \"x\""},
    {"limits.hugepages.2MB", "64MB", "x", "Invalid value: not a size \"x\""},
    {"limits.hugepages.1GB", "2GiB", "2 GiB", "Invalid value: not a size \"2 GiB\""},
    {"limits.kernel.nofile", "1024:unlimited", "9:8", "Invalid value: the soft limit is above the hard one in \"9:8\""},
    {"limits.memory", "50%", "0%", "Invalid value \"0%\""},
    {"limits.memory.enforce", "soft", "firm", "Invalid value \"firm\""},
    {"limits.memory.hugepages", "false", "4", "Invalid value for a boolean \"4\""},
    {"limits.memory.swap", "false", "some", "Invalid value: neither a boolean nor a size with a unit \"some\""},
    {"limits.memory.swap", "1GB", "512", "Invalid value: neither a boolean nor a size with a unit \"512\""},
    {"boot.autostart", "last-state", "last", "Invalid value for a boolean \"last\""},
    {"limits.memory.swap.priority", "5", "x", "Invalid value: must be between 0 and 10, not \"x\""},
    {"limits.network.priority", "0", "x", "Invalid value: must be between 0 and 10, not \"x\""},
    {"limits.processes", "100", "0", "Invalid value for an integer \"0\""},
    {"linux.kernel_modules", "ip_tables, nf_nat,br_netfilter", "a,/b",
     "Invalid value: not a list of kernel modules \"a,/b\""},
    {"linux.sysctl.net.ipv4.ip_forward", "1", "1\n2", "Must not have line breaks"},
    {"migration.incremental.memory", "true", "x", "Invalid value for a boolean \"x\""},
    {"migration.incremental.memory.goal", "70", "x", "Invalid value for an integer \"x\""},
    {"migration.incremental.memory.iterations", "10", "x", "Invalid value for an integer \"x\""},
    {"migration.stateful", "true", "x", "Invalid value for a boolean \"x\""},
    {"nvidia.driver.capabilities", "compute,utility", "", ""},
    {"nvidia.require.cuda", ">=9", "", ""},
    {"nvidia.require.driver", ">=400", "", ""},
    {"nvidia.runtime", "false", "x", "Invalid value for a boolean \"x\""},
    {"raw.idmap", "both 1000 1000\ngid 50-60 500-510", "uid 1-2 5-7",
     "Invalid value: not two ID ranges of equal length: \"uid 1-2 5-7\""},
    {"raw.lxc", "lxc.cap.drop =\n# a comment\n\nlxc.signal.halt = SIGPWR", "lxc.idmap = u 0 0 1",
     "Setting lxc.idmap is not allowed in raw.lxc"},
    {"raw.qemu", "-device x", "", ""},
    {"raw.qemu.conf", "[a]", "", ""},
    {"raw.seccomp", "2\ndenylist\n", "", ""},
    {"security.agent.metrics", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.devlxd", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.devlxd.images", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.idmap.base", "0", "-1", "Invalid value for an integer \"-1\""},
    {"security.idmap.isolated", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.idmap.size", "0", "4294967296", "Invalid value for an integer \"4294967296\""},
    {"security.nesting", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.privileged", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.protection.delete", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.protection.shift", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.secureboot", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.allow", "read\nwrite", "read\nopen it",
     "Invalid value: not a system call like \"mount errno 1\": \"open it\""},
    {"security.syscalls.blacklist", "keyctl", "mount errno",
     "Invalid value: not a system call like \"mount errno 1\": \"mount errno\""},
    {"security.syscalls.blacklist_compat", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.blacklist_default", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.deny", "[all]\nkeyctl errno 38 # why\nmount kill [0,1,SCMP_CMP_EQ]", "Mount",
     "Invalid value: not a system call like \"mount errno 1\": \"Mount\""},
    {"security.syscalls.deny_compat", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.deny_default", "true", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.bpf", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.bpf.devices", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.mknod", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.mount", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.mount.allowed", "ext4", "", ""},
    {"security.syscalls.intercept.mount.fuse", "ext4=fuse2fs, ntfs=ntfs-3g", "ext4=fuse2fs,ntfs",
     "\"ntfs\" is not of the form \"filesystem=program\""},
    {"security.syscalls.intercept.mount.shift", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.sched_setscheduler", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.setxattr", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.intercept.sysinfo", "false", "x", "Invalid value for a boolean \"x\""},
    {"security.syscalls.whitelist", "read", "", ""},
    {"snapshots.expiry", "2w", "", ""},
    {"snapshots.pattern", "snap%d", "", ""},
    {"snapshots.schedule.stopped", "true", "x", "Invalid value for a boolean \"x\""},
    {"user.anything", "a\nb", "", ""},
};

static void every_key_is_known(void **state)
{
    for (size_t i = 0; i < countof(keys); i++) {
        struct error err = ERROR_INIT;
        char text[300];
        assert_int_equal(instance_key_check(keys[i].key, keys[i].good, true, &err), STATUS_OK);
        assert_int_equal(instance_key_check(keys[i].key, "", true, &err), STATUS_OK);
        if (!keys[i].reason[0])
            continue;
        assert_int_equal(instance_key_check(keys[i].key, keys[i].bad, false, &err), STATUS_INVALID_ARGUMENT);
        snprintf(text, sizeof(text), "Invalid config: %s: %s", keys[i].key, keys[i].reason);
        assert_error_text(err.text, text);
    }
}

static void others_are_unknown(void **state)
{
    static const char *const unknown[] = {
        "limits.kernel.files", "limits.kernel.", "linux.sysctl.a b",     "environment.a=b", "environment.", "user.",
        "limits.memory.",      "limits",         "limits.hugepages.4KB", "volatile.uuid",   "image.os"};
    for (size_t i = 0; i < countof(unknown); i++) {
        struct error err = ERROR_INIT;
        char text[100];
        assert_int_equal(instance_key_check(unknown[i], "1", true, &err), STATUS_INVALID_ARGUMENT);
        snprintf(text, sizeof(text), "Unknown configuration key: %s", unknown[i]);
        assert_error_text(err.text, text);
    }
    assert_int_equal(instance_key_check("volatile.uuid", "1", false, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(instance_key_check("image.os", "1", false, ERROR_IGNORED), STATUS_OK);
}

static void allowances(void **state)
{
    struct cpu_allowance out;
    static const char *const wrong[] = {"",         "%",         "-1%",         "10001%",      "25ms",     "25ms/",
                                        "25s/100s", "0ms/100ms", "25ms/100msx", "25 ms/100ms", "99999999%"};
    assert_int_equal(cpu_allowance_parse("50%", &out), 0);
    assert_true(out.percent == 50 && out.run_ms == 0);
    assert_int_equal(cpu_allowance_parse("250ms/100ms", &out), 0);
    assert_true(out.percent == 0 && out.run_ms == 250 && out.of_ms == 100);
    for (size_t i = 0; i < countof(wrong); i++)
        assert_int_equal(cpu_allowance_parse(wrong[i], &out), -1);
}

static void memory(void **state)
{
    int64_t bytes;
    assert_int_equal(memory_limit_parse("25%", 4000, &bytes), 0);
    assert_int_equal(bytes, 1000);
    assert_int_equal(memory_limit_parse("1KiB", 4000, &bytes), 0);
    assert_int_equal(bytes, 1024);
    assert_int_equal(memory_limit_parse("10001%", 4000, &bytes), -1);
    assert_int_equal(memory_limit_parse("%", 4000, &bytes), -1);
    assert_int_equal(memory_limit_parse("0", 4000, &bytes), -1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_key_is_known),
        cmocka_unit_test(others_are_unknown),
        cmocka_unit_test(allowances),
        cmocka_unit_test(memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
