/* The rules behind a machine's hardware: drive IDs, sector sizes, I/O modes, CPU, memory, and what a state keeps. */
#include "server/agent/qemu/hardware/drive_ids.h"
#include "server/agent/qemu/hardware/drive_sectors.h"
#include "server/agent/qemu/hardware/drive_uring.h"
#include "server/agent/qemu/hardware/drives.h"
#include "server/agent/qemu/hardware/hardware.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/qemu/nic_features.h"
#include "server/agent/qemu/state/layout.h"
#include "server/model/machines/machine_cpu.h"
#include "server/model/machines/machine_time.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysmacros.h>
/* cmocka needs the headers above */
#include <cmocka.h>

#define LONG_NAME "pvc-postgres-primary-data-volume"

static void test_drive_ids(void **state)
{
    static const struct {
        const char *scheme, *device, *scsi, *short_serial;
    } cases[] = {
        {NULL, "my-data", "lxd_my--data", "lxd_my--data"},
        {NULL, LONG_NAME, "lxd_pvc--postgres--primary--d-763593", "lxd_pvc--post-763593"},
        {"whole", LONG_NAME, "lxd_pvc--postgres--primary--data--volume", "lxd_pvc--post-763593"},
        {"lxd", LONG_NAME, "lxd_pvc--postgres--primary--data--volume", "lxd_pvc--postgres--p"},
        {"lxd-short", LONG_NAME, "lxd_pvc--postgres--p", "lxd_pvc--postgres--p"},
        {"incus", "my-data", "incus_my--data", "incus_my--data"},
        {"incus", LONG_NAME, "incus_6HV9gzR5daYjC2Y_cqCkQ76Zi", "incus_6HV9gzR5daYjC2"},
        {"incus-short", LONG_NAME, "incus_pvc--postgres-", "incus_pvc--postgres-"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct drive_ids ids;
        drive_ids__derive(drive_ids__find_scheme(cases[i].scheme), cases[i].device, true, &ids);
        assert_string_equal(ids.scsi, cases[i].scsi);
        assert_true(strlen(ids.serial) < HARDWARE_LABEL_BYTES);
        drive_ids__derive(drive_ids__find_scheme(cases[i].scheme), cases[i].device, false, &ids);
        assert_string_equal(ids.serial, cases[i].short_serial);
    }
}

static bool chooses_large(size_t offset, const char *data, size_t length, bool had_large)
{
    static unsigned char head[SECTOR_HEAD_BYTES];
    memset(head, 0, sizeof head);
    memcpy(head + offset, data, length);
    return drive_sectors__choose_large(head, 64 << 20, had_large);
}

static void test_sector_sizes(void **state)
{
    assert_true(chooses_large(0, "", 0, false));
    assert_true(chooses_large(4096, "EFI PART", 8, false));
    assert_false(chooses_large(512, "EFI PART", 8, true));
    assert_false(chooses_large(0, "XFSB", 4, false));
    assert_true(chooses_large(0, "XFSB", 4, true));
    const char large_mbr[58] = {0, 1, 0, 0, 0, 0x3f, [56] = 0x55, (char)0xaa};
    const char small_mbr[58] = {0, 8, 0, 0, 0, 0x10, [56] = 0x55, (char)0xaa};
    assert_true(chooses_large(454, large_mbr, sizeof large_mbr, false));
    assert_false(chooses_large(454, small_mbr, sizeof small_mbr, false));
}

static void test_io_modes(void **state)
{
    assert_string_equal(drives__list_io_modes(true, false, true), "io_uring threads");
    assert_string_equal(drives__list_io_modes(true, false, false), "threads");
    assert_string_equal(drives__list_io_modes(true, true, false), "native threads");
    assert_string_equal(drives__list_io_modes(false, true, true), "threads");
}

static void add_mapping(const char *root, const char *device, const char *uuid)
{
    struct error err = ERROR_INIT;
    char *directory = xasprintf("%s/sys/dev/block/%s/dm", root, device), *path = xasprintf("%s/uuid", directory);
    assert_int_equal(dir_make(directory, 0700, &err), STATUS_OK);
    assert_int_equal(file_write_atomic(path, uuid, strlen(uuid), 0600, &err), STATUS_OK);
    free(path);
    free(directory);
}

static void test_io_uring_avoids_thick_lvm_and_cifs(void **state)
{
    char root[] = "/tmp/covey-uring-XXXXXX";
    assert_non_null(mkdtemp(root));
    add_mapping(root, "253:0", "LVM-plain\n");
    add_mapping(root, "253:1", "LVM-thin\n");
    add_mapping(root, "253:1/slaves/dm-7", "LVM-pool-tpool\n");
    add_mapping(root, "253:2", "LVM-encrypted\n");
    add_mapping(root, "253:2/slaves/dm-3", "CRYPT-LUKS2-disk\n");
    add_mapping(root, "253:3", "CRYPT-LUKS2-disk\n");
    assert_true(drive_uring__is_thick_volume(root, makedev(253, 0)));
    assert_false(drive_uring__is_thick_volume(root, makedev(253, 1)));
    assert_true(drive_uring__is_thick_volume(root, makedev(253, 2)));
    assert_false(drive_uring__is_thick_volume(root, makedev(253, 3)));
    assert_false(drive_uring__is_thick_volume(root, makedev(8, 0)));
    assert_int_equal(dir_remove_all(root, ERROR_IGNORED), STATUS_OK);

    assert_true(drive_uring__suits_file_system(0xef53)); /* ext4 */
    assert_false(drive_uring__suits_file_system(0xff534d42));
    assert_false(drive_uring__suits_file_system(0xfe534d42));
}

static void test_cpu(void **state)
{
    const struct machine_cpu_extras restricted = {.hidden_flags = "avx512f,sse4.2", .hides_nesting = true};
    struct arena arena;
    arena_init(&arena);
    assert_string_equal(machine_cpu_without_nesting("kvm,family=6,aes,npt,svm,vmx,vmx-ept,xsave", &arena),
                        "kvm,family=6,aes,xsave");
    assert_string_equal(machine_cpu_with_family("tcg,family=0,model=0,stepping=0,aes", &arena),
                        "tcg,family=15,model=107,stepping=1,aes");
    assert_string_equal(machine_cpu_with_family("kvm,family=6,model=0,stepping=0,aes", &arena),
                        "kvm,family=6,model=0,stepping=0,aes");
    assert_string_equal(machine_cpu_option("kvm,aes", (struct machine_cpu_extras){0}, &arena),
                        "base,model-id=Virtual CPU,aes");
    assert_string_equal(machine_cpu_option(MACHINE_CPU_HOST, restricted, &arena),
                        "host,invtsc=on,vmx=off,svm=off,avx512f=off,sse4.2=off");
    assert_non_null(
        strstr(machine_cpu_option("kvm,aes", (struct machine_cpu_extras){.hyperv = true}, &arena), ",hv-time=on,"));
    assert_null(strstr(machine_cpu_option("tcg,aes", (struct machine_cpu_extras){.hyperv = true}, &arena), "hv-"));
    arena_clear(&arena);
}

/* The configuration and this version would choose other hardware than version 0.2 has recorded. */
static void test_earlier_layout(void **state)
{
    static const char earlier[] = "[{\"device\": \"data\", \"kind\": \"drive\", \"port\": 9},"
                                  "{\"device\": \"eth0\", \"kind\": \"adapter\", \"port\": 4, \"queues\": 2}]";
    struct error err = ERROR_INIT;
    json_t *layout = json_pack("{s:o}", "parts", json_loads(earlier, 0, NULL));
    json_t *parts =
        json_loads("[{\"device\": \"data\", \"kind\": \"drive\", \"bus\": \"sata\", \"sata\": 0, \"ids\": 1},"
                   "{\"device\": \"eth0\", \"kind\": \"adapter\", \"e1000e\": true, \"queues\": 1}]",
                   0, NULL);
    json_t *expected = json_loads(earlier, 0, NULL);
    json_object_set_new(json_array_get(expected, 0), "bus", json_string("virtio-blk"));
    const struct runtime_start start = {.view = &(struct device_view){.parts = parts},
                                        .arrival = &(struct runtime_arrival){.layout = layout}};
    hardware__register();
    assert_int_equal(layout__place_parts(&start, &err), STATUS_OK);
    assert_true(json_equal(parts, expected));
    assert_int_equal(layout__revision(&start), 0);
    json_decref(expected);
    json_decref(parts);
    json_decref(layout);
}

/* Returns the number of properties that a start turns off. `layout` is JSON, or NULL for a boot. */
static size_t count_disabled(const char *version, const char *layout, const char *expected_facts)
{
    struct qemu_plan plan = {.description = json_object()};
    json_t *facts = json_pack("{s:s}", "version", version), *expected = json_loads(expected_facts, 0, NULL);
    json_t *parsed = layout != NULL ? json_loads(layout, 0, NULL) : NULL;
    nic_features__configure(facts, parsed, &plan);
    json_object_del(facts, "version");
    assert_true(json_equal(facts, expected));
    const size_t count = json_array_size(json_object_get(plan.description, "arguments")) / 2;
    json_decref(parsed);
    json_decref(expected);
    json_decref(facts);
    json_decref(plan.description);
    return count;
}

static void test_nic_features(void **state)
{
    static const char *const off = "{\"nic_queue_reset\": false}", *const on = "{\"nic_queue_reset\": true}";
    assert_int_equal(count_disabled("pc-q35-6.2", NULL, "{}"), 0);
    assert_int_equal(count_disabled("pc-q35-rhel9.4.0", NULL, "{}"), 0);
    assert_int_equal(count_disabled("pc-q35-7.2", NULL, off), 1);
    assert_int_equal(count_disabled("pc-q35-10.0", NULL, "{\"nic_queue_reset\": false, \"nic_uso\": false}"), 4);
    assert_int_equal(count_disabled("pc-q35-10.0", off, off), 1);
    assert_int_equal(count_disabled("pc-q35-10.0", on, on), 0);
    assert_int_equal(count_disabled("pc-q35-10.0", "{}", "{}"), 0); /* the state of version 0.3 */

    json_t *layout = json_pack("{s:s, s:b}", "version", "pc-q35-7.2", "emulated", true);
    nic_features__describe(layout);
    assert_true(json_is_true(json_object_get(layout, "nic_queue_reset")));
    json_object_set_new(layout, "nic_queue_reset", json_false());
    nic_features__describe(layout);
    assert_true(json_is_false(json_object_get(layout, "nic_queue_reset")));
    json_decref(layout);
}

static void test_time_grows_with_memory(void **state)
{
    const int64_t gib = INT64_C(1) << 30, day_ms = INT64_C(24) * 60 * 60 * 1000;
    assert_int_equal(machine_memory_ms(-1), 0);
    assert_int_equal(machine_memory_ms(0), 0);
    assert_int_equal(machine_memory_ms(gib), 1024);
    assert_int_equal(machine_memory_ms(4096 * gib), 4096 * 1024);
    assert_int_equal(machine_memory_ms(INT64_MAX), day_ms);
}

/* Returns the options of the memory with which a machine starts. */
static json_t *describe_memory(bool has_huge_pages)
{
    json_t *limits = json_pack("{s:i, s:b}", "memory", 1 << 30, "hugepages", has_huge_pages);
    json_t *bounds = json_pack("{s:i}", "max_cpus", 1), *options = NULL;
    json_t *sections = board__describe(
        &(struct board){.limits = limits, .bounds = bounds, .firmware = &(struct firmware){0}, .version = "q35"});
    for (size_t i = 0; options == NULL && i < json_array_size(sections); i++) {
        json_t *entries = json_object_get(json_array_get(sections, i), "entries");
        options = json_object_get(entries, "share") != NULL ? json_incref(entries) : NULL;
    }
    json_decref(sections);
    json_decref(bounds);
    json_decref(limits);
    assert_non_null(options);
    return options;
}

static void test_huge_pages_are_cleared_in_parallel(void **state)
{
    json_t *huge = describe_memory(true), *plain = describe_memory(false);
    assert_true(str_eq(json_string_value(json_object_get(huge, "prealloc")), "on"));
    assert_true(str_eq(json_string_value(json_object_get(huge, "prealloc-threads")), "16"));
    assert_null(json_object_get(plain, "prealloc"));
    assert_null(json_object_get(plain, "prealloc-threads"));
    json_decref(plain);
    json_decref(huge);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_drive_ids),
                                       cmocka_unit_test(test_sector_sizes),
                                       cmocka_unit_test(test_io_modes),
                                       cmocka_unit_test(test_io_uring_avoids_thick_lvm_and_cifs),
                                       cmocka_unit_test(test_cpu),
                                       cmocka_unit_test(test_earlier_layout),
                                       cmocka_unit_test(test_nic_features),
                                       cmocka_unit_test(test_time_grows_with_memory),
                                       cmocka_unit_test(test_huge_pages_are_cleared_in_parallel)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
