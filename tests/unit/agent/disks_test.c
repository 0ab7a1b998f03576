/* The health of disks, from output that the real programs have written (disk_reports). tests/vm/disk-health creates
 * the same faults. The inputs in this file follow the formats in those programs' sources. */
#include "proto/rpc/registry.h"
#include "server/agent/disks/inspection.h"
#include "server/agent/disks/readings.h"
#include "server/agent/disks/records.h"
#include "server/agent/disks/scrub.h"
#include "server/agent/disks/smart.h"

#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

enum { REPORT_BYTES_MAX = 1 << 20, NOW_S = 1800000000, DAY_S = 24 * 3600, WAIT_MS = 60 * 1000 };

static struct arena arena;
static char *root; /* of the state directory and of the host */

static int set_up(void **state)
{
    arena_init(&arena);
    root = mkdtemp(arena_strdup(&arena, "/tmp/covey-disks-XXXXXX"));
    assert_non_null(root);
    records_open(root);
    return 0;
}

static int tear_down(void **state)
{
    const int status = dir_remove_all(root, ERROR_IGNORED);
    arena_clear(&arena);
    return status;
}

static char *recorded(const char *name)
{
    struct buf text = {0};
    const char *path = arena_printf(&arena, COVEY_SOURCE "/tests/unit/agent/disk_reports/%s", name);
    assert_int_equal(file_read(path, REPORT_BYTES_MAX, &text, ERROR_IGNORED), STATUS_OK);
    char *copy = arena_strdup(&arena, text.data);
    buf_free(&text);
    return copy;
}

static char *replaced(const char *text, const char *old, const char *new)
{
    const char *at = strstr(text, old);
    assert_non_null(at);
    return arena_printf(&arena, "%.*s%s%s", (int)(at - text), text, new, at + strlen(old));
}

static void put_file(const char *directory, const char *name, const char *text)
{
    const char *parent = arena_printf(&arena, "%s%s", root, directory);
    assert_int_equal(dir_make(parent, 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(
        file_write_atomic(arena_printf(&arena, "%s/%s", parent, name), text, strlen(text), 0600, ERROR_IGNORED),
        STATUS_OK);
}

static void expect_in(const char *text, const char *words)
{
    if (text == NULL || strstr(text, words) == NULL) {
        fail_msg("\"%s\" is not in \"%s\"", words, text != NULL ? text : "NULL");
    }
}

/* The states of all devices, separated by spaces. */
static const char *states_of(const Covey__V1__StorageHealth *health)
{
    const char *text = "";
    for (size_t i = 0; i < health->n_devices; i++) {
        text = arena_printf(&arena, "%s%s%s", text, i > 0 ? " " : "", health->devices[i]->state);
    }
    return text;
}

/* ---- smartctl ---- */

static const char *smart_fault(const char *output, int64_t now_s)
{
    assert_null(smart_record_output("disk", output, now_s, &arena));
    return smart_recorded_fault("disk", now_s, &arena).text;
}

/* QEMU's disks never fail, so these are its output with another attribute in the place of Reallocated_Sector_Ct. */
static const char *with_named_attribute(int id, const char *name, int64_t raw)
{
    json_t *output = json_loads(recorded("smartctl-ata.json"), 0, NULL);
    json_t *table = json_object_get(json_object_get(output, "ata_smart_attributes"), "table");
    for (size_t i = 0; i < json_array_size(table); i++) {
        json_t *row = json_array_get(table, i);
        if (json_integer_value(json_object_get(row, "id")) == 5) {
            json_object_set_new(row, "id", json_integer(id));
            json_object_set_new(row, "name", json_string(name));
            json_object_set_new(json_object_get(row, "raw"), "value", json_integer(raw));
        }
    }
    char *text = json_dumps(output, 0);
    const char *copy = arena_strdup(&arena, text);
    free(text);
    json_decref(output);
    return copy;
}

static const char *with_ata_attribute(int id, int64_t raw)
{
    return with_named_attribute(id, id == 5 ? "Reallocated_Sector_Ct" : "Current_Pending_Sector", raw);
}

static void smart_verdicts(void **state)
{
    assert_null(smart_fault(recorded("smartctl-nvme.json"), NOW_S));
    expect_in(smart_fault(recorded("smartctl-nvme-worn.json"), NOW_S), "no longer reliable");
    assert_null(smart_fault(recorded("smartctl-ata.json"), NOW_S));
    expect_in(smart_fault(replaced(recorded("smartctl-ata.json"), "\"passed\": true", "\"passed\": false"), NOW_S),
              "predicts its own failure");
    expect_in(smart_fault(with_ata_attribute(197, 8), NOW_S), "cannot read");
    assert_null(smart_fault(with_ata_attribute(197, 0), NOW_S));
}

static void smart_silence_keeps_the_verdict(void **state)
{
    assert_non_null(smart_fault(recorded("smartctl-nvme-worn.json"), NOW_S));
    expect_in(smart_record_output("disk", recorded("smartctl-absent.json"), NOW_S, &arena), "No such device");
    expect_in(smart_record_output("disk", "{\"smart_status\": {\"pass", NOW_S, &arena), "no JSON");
    expect_in(smart_record_output("disk", NULL, NOW_S, &arena), "no JSON");
    records_open(root);
    expect_in(smart_recorded_fault("disk", NOW_S, &arena).text, "no longer reliable");
}

static void smart_counters_count_when_they_rise(void **state)
{
    assert_null(smart_fault(with_ata_attribute(5, 12), NOW_S));
    assert_null(smart_fault(with_ata_attribute(5, 12 + (INT64_C(7) << 32)), NOW_S)); /* a vendor's own data */
    expect_in(smart_fault(with_ata_attribute(5, 13), NOW_S), "more reallocated sectors");
    assert_non_null(smart_fault(with_ata_attribute(5, 13), NOW_S + 29 * DAY_S));
    assert_null(smart_fault(with_ata_attribute(5, 13), NOW_S + 31 * DAY_S));

    const char *nvme = recorded("smartctl-nvme.json");
    assert_null(smart_fault(nvme, NOW_S + 31 * DAY_S));
    expect_in(smart_fault(replaced(nvme, "\"media_errors\": 0", "\"media_errors\": 2"), NOW_S + 31 * DAY_S),
              "more media errors");
}

/* The names are those of smartctl's database. A sound Crucial MX500 sets its attribute 197 now and then. */
static void smart_attributes_count_by_their_names(void **state)
{
    assert_null(smart_fault(with_named_attribute(197, "Current_Pending_ECC_Cnt", 1), NOW_S));
    assert_null(smart_fault(with_named_attribute(197, "Total_Pending_Sectors", 1), NOW_S));
    expect_in(smart_fault(with_named_attribute(197, "Pending_Sector_Count", 1), NOW_S), "cannot read");
    for (int64_t raw = 1; raw <= 2; raw++) {
        assert_null(smart_fault(with_named_attribute(198, "Host_Reads_GiB", raw), NOW_S));
        assert_null(smart_fault(with_named_attribute(187, "Unknown_JMF_Attribute", raw), NOW_S));
    }
    assert_null(smart_fault(with_named_attribute(198, "Offline_Uncorrectable", 0), NOW_S));
    expect_in(smart_fault(with_named_attribute(198, "Offline_Uncorrectable", 1), NOW_S), "uncorrectable sectors");
    assert_null(smart_fault(with_named_attribute(187, "Reported_Uncorrect", 0), NOW_S + 31 * DAY_S));
    expect_in(smart_fault(with_named_attribute(187, "Reported_Uncorrect", 1), NOW_S + 31 * DAY_S),
              "uncorrectable reads");
}

/* smartctl has read these from simulated devices. */
static void smart_of_scsi_disks(void **state)
{
    const char *disk = recorded("smartctl-scsi.json");
    expect_in(smart_record_output("disk", recorded("smartctl-scsi-virtual.json"), NOW_S, &arena), "no SMART data");
    assert_null(smart_fault(disk, NOW_S));
    disk = replaced(disk, "\"total_uncorrected_errors\": 9", "\"total_uncorrected_errors\": 10");
    disk = replaced(disk, "\"enabled\": true", "\"enabled\": false");
    expect_in(smart_record_output("disk", disk, NOW_S, &arena), "SMART is off");
    expect_in(smart_recorded_fault("disk", NOW_S, &arena).text, "more failed reads");
}

static const char *with_failing_attribute(const char *name, const char *when, bool is_prefailure)
{
    return arena_printf(&arena,
                        "{\"smart_status\": {\"passed\": true}, \"ata_smart_attributes\": {\"table\": [{\"id\": 3, "
                        "\"name\": \"%s\", \"when_failed\": \"%s\", \"flags\": {\"prefailure\": %s}}]}}",
                        name, when, is_prefailure ? "true" : "false");
}

static const char *recorded_fix(void)
{
    return smart_recorded_fault("disk", NOW_S, &arena).fix;
}

static void smart_attributes_count_while_they_fail(void **state)
{
    expect_in(smart_fault(with_failing_attribute("Spin_Up_Time", "now", true), NOW_S), "failure by Spin_Up_Time");
    assert_null(recorded_fix());
    assert_null(smart_fault(with_failing_attribute("Spin_Up_Time", "past", true), NOW_S));
    assert_null(smart_fault(with_failing_attribute("Power_On_Hours", "now", false), NOW_S));
    const char *hot = with_failing_attribute("Airflow_Temperature_Cel", "now", false);
    expect_in(smart_fault(hot, NOW_S), "temperature");
    expect_in(recorded_fix(), "cooling");
    expect_in(smart_fault(replaced(hot, "true", "false"), NOW_S), "predicts its own failure");
}

static const char *with_sense(int code, int qualifier, int defects)
{
    return arena_printf(&arena,
                        "{\"smart_status\": {\"passed\": false, \"scsi\": {\"asc\": %d, \"ascq\": %d}}, "
                        "\"scsi_grown_defect_list\": %d}",
                        code, qualifier, defects);
}

static void smart_warnings_are_no_predictions(void **state)
{
    const char *nvme = replaced(recorded("smartctl-nvme.json"), "\"passed\": true", "\"passed\": false");
    expect_in(smart_fault(replaced(nvme, "\"critical_warning\": 0", "\"critical_warning\": 2"), NOW_S), "temperature");
    expect_in(smart_fault(with_sense(0x0b, 1, 0), NOW_S), "temperature");
    expect_in(recorded_fix(), "cooling");
    expect_in(smart_fault(with_sense(0x0b, 2, 0), NOW_S), "0B/02");
    expect_in(recorded_fix(), "enclosure");
    expect_in(smart_fault(with_sense(0x0b, 3, 0), NOW_S), "self-test");
    assert_null(recorded_fix());
    expect_in(smart_fault(with_sense(0x5d, 1, 0), NOW_S), "predicts its own failure");
    expect_in(smart_fault(with_sense(0x0b, 1, 4), NOW_S), "more grown defects");
    assert_null(recorded_fix());
}

static void put_disk(const char *name, const char *serial)
{
    put_file(arena_printf(&arena, "/sys/class/block/%s/device", name), "serial", serial);
}

/* The disks are named vdX, so that smartctl is not run. */
static const StorageDevice *inspect_disk(const char *name, const char *serial, bool passes, int defects)
{
    struct inspection in;
    inspection_begin(&in, root, &arena);
    const char *output = arena_printf(
        &arena, "{\"serial_number\": \"%s\", \"smart_status\": {\"passed\": %s}, \"scsi_grown_defect_list\": %d}",
        serial, passes ? "true" : "false", defects);
    if (!str_empty(serial)) {
        assert_null(smart_record_output(block_smart_key(&in, name), output, time(NULL), &arena));
    }
    inspect_block(&in, name, "");
    inspection_end(&in);
    return in.report->health->devices[0];
}

static void disks_with_one_serial_number_are_judged_apart(void **state)
{
    put_disk("vdy", "0000");
    put_disk("vdz", "0000");
    expect_in(inspect_disk("vdz", "TWIN", false, 7)->detail, "predicts its own failure (grown defects: 7)");
    assert_string_equal(inspect_disk("vdy", "TWIN", true, 0)->state, "unchecked");
    const StorageDevice *disk = inspect_disk("vdz", "", true, 0);
    assert_string_equal(disk->state, "faulty");
    assert_string_equal(disk->serial, "TWIN");

    disk = inspect_disk("vdz", "NEW", true, 9); /* another disk in that bay, whose counter has not risen */
    assert_string_equal(disk->state, "unchecked");
    assert_string_equal(disk->serial, "NEW");
}

static void a_renamed_disk_keeps_its_counters(void **state)
{
    put_disk("vdy", "ONE");
    put_disk("vdz", "TWO");
    assert_string_equal(inspect_disk("vdy", "ONE", true, 1)->state, "unchecked");
    put_disk("vdy", "TWO");
    put_disk("vdz", "ONE");
    expect_in(inspect_disk("vdz", "ONE", true, 2)->detail, "more grown defects");
}

static void unchanged_records_are_not_written(void **state)
{
    struct stat file;
    const char *path = arena_printf(&arena, "%s/disk-health.json", root);
    assert_null(smart_fault(recorded("smartctl-ata.json"), NOW_S));
    assert_int_equal(unlink(path), 0);
    assert_null(smart_fault(recorded("smartctl-ata.json"), NOW_S + DAY_S));
    assert_int_equal(stat(path, &file), -1);
}

/* ---- scrubs of btrfs ---- */

static const DiskReport *last_report;

static struct scrub_findings after_scrub(const char *file, struct scrub_subject subject)
{
    struct inspection in;
    inspection_begin(&in, root, &arena);
    subject.uuid = "u";
    subject.is_ready = true;
    if (file != NULL) {
        put_file("/var/lib/btrfs", "scrub.status.u", recorded(file));
    }
    last_report = in.report;
    return scrub_inspect(&in, &subject);
}

static void scrub_results(void **state)
{
    const struct scrub_subject mirror = {.tolerance = 1};
    assert_false(after_scrub(NULL, mirror).has_lost_data);
    assert_string_equal(last_report->health->scrub->state, "none");
    assert_false(after_scrub("scrub-repaired.txt", mirror).has_lost_data);
    assert_string_equal(last_report->health->scrub->state, "finished");
    assert_int_equal(last_report->health->scrub->repaired_errors, 1);
    assert_int_equal(last_report->health->scrub->date->seconds, 1799042684);
    assert_false(last_report->health->scrub->by_covey);

    assert_true(after_scrub("scrub-lost.txt", mirror).has_lost_data);
    assert_int_equal(last_report->health->scrub->unrepaired_errors, 2);
    assert_true(after_scrub("scrub-running.txt", (struct scrub_subject){.is_running = true}).has_lost_data);
    assert_string_equal(last_report->health->scrub->state, "running");
    records_open(root);
    assert_true(after_scrub(NULL, mirror).has_lost_data);
    assert_string_equal(last_report->health->scrub->state, "interrupted");
    assert_false(last_report->scrubbing->resumable);
    assert_false(after_scrub("scrub-clean.txt", mirror).has_lost_data);
}

static void dead_mirror_disk_loses_no_data(void **state)
{
    static const uint64_t first = 1, second = 2;
    put_file("/var/lib/btrfs", "scrub.status.u",
             replaced(recorded("scrub-lost.txt"), "uncorrectable_errors:1", "uncorrectable_errors:0"));
    struct scrub_subject mirror = {.tolerance = 1, .absent = &second, .absent_count = 1};
    assert_false(after_scrub(NULL, mirror).has_lost_data);
    assert_false(after_scrub(NULL, (struct scrub_subject){.tolerance = 1}).has_lost_data); /* it was replaced */
    mirror.absent = &first;
    assert_true(after_scrub(NULL, mirror).has_lost_data);
}

static void read_faults_need_a_spare_copy(void **state)
{
    static const uint64_t second = 2;
    struct scrub_subject degraded = {.tolerance = 1, .absent = &second, .absent_count = 1, .read_faults = 3};
    assert_false(after_scrub(NULL, (struct scrub_subject){.tolerance = 1, .read_faults = 8}).has_read_faults);
    assert_false(after_scrub(NULL, degraded).has_read_faults);
    degraded.read_faults++;
    assert_true(after_scrub(NULL, degraded).has_read_faults);
    assert_false(after_scrub("scrub-clean.txt", degraded).has_read_faults);

    assert_false(after_scrub(NULL, (struct scrub_subject){0}).has_read_faults); /* the counters were reset */
    assert_true(after_scrub(NULL, (struct scrub_subject){.read_faults = 1}).has_read_faults);
}

static void only_a_reboot_makes_a_scrub_resumable(void **state)
{
    const char *running = recorded("scrub-running.txt");
    for (int i = 0; i < 2; i++) {
        running = replaced(running, "t_start:1799042669", "t_start:1001");
    }
    put_file("/var/lib/btrfs", "scrub.status.u", running);
    record_put("scrub u", json_pack("{s:i, s:i, s:i}", "since", 1000, "asked", 1000, "resumed", 0), ERROR_IGNORED);
    after_scrub(NULL, (struct scrub_subject){0});
    assert_true(last_report->health->scrub->by_covey && last_report->scrubbing->resumable);
    record_put("scrub u", json_pack("{s:i, s:i, s:I}", "since", 1000, "asked", 1000, "resumed", (json_int_t)time(NULL)),
               ERROR_IGNORED);
    after_scrub(NULL, (struct scrub_subject){0});
    assert_false(last_report->scrubbing->resumable);
}

/* ---- md ---- */

/* The state of a mirror whose first device is sound, and whose second has these attributes. */
static const Covey__V1__StorageHealth *read_md(const char *state, const char *slot, const char *bad_blocks)
{
    struct inspection in;
    put_file("/sys/class/block/md0/md", "level", "raid1\n");
    put_file("/sys/class/block/md0/md", "raid_disks", "2\n");
    put_file("/sys/class/block/md0/md/dev-vdy", "state", "in_sync\n");
    put_file("/sys/class/block/md0/md/dev-vdy", "slot", "0\n");
    put_file("/sys/class/block/md0/md/dev-vdz", "state", state);
    put_file("/sys/class/block/md0/md/dev-vdz", "slot", slot);
    put_file("/sys/class/block/md0/md/dev-vdz", "bad_blocks", bad_blocks);
    put_disk("vdy", "ONE");
    put_disk("vdz", "TWO");
    inspection_begin(&in, root, &arena);
    inspect_block(&in, "md0", "");
    inspection_end(&in);
    return in.report->health;
}

static void md_members(void **state)
{
    assert_string_equal(read_md("in_sync\n", "1\n", "")->state, "healthy");
    assert_string_equal(read_md("faulty\n", "none\n", "")->devices[1]->state, "failed");
    assert_string_equal(read_md("spare\n", "1\n", "")->devices[1]->state, "rebuilding");
    assert_string_equal(read_md("spare\n", "none\n", "")->devices[2]->state, "missing");
    assert_string_equal(read_md("in_sync\n", "1\n", "4096 8\n")->devices[1]->state, "faulty");
    assert_string_equal(read_md("faulty,in_sync,blocked\n", "1\n", "4096 8\n")->devices[1]->state, "faulty");
}

/* ---- LVM ---- */

static const Covey__V1__StorageHealth *read_lvm(const char *fault, const char *group, bool is_sound)
{
    struct inspection in;
    inspection_begin(&in, root, &arena);
    assert_int_equal(lvm_read_reports(&in, group, recorded(arena_printf(&arena, "lvm-%s-vgs.txt", fault)),
                                      recorded(arena_printf(&arena, "lvm-%s-lvs.txt", fault))),
                     is_sound);
    inspection_end(&in);
    return in.report->health;
}

static void lvm_reports(void **state)
{
    assert_string_equal(read_lvm("sound", "my-vg", true)->state, "healthy");

    const Covey__V1__StorageHealth *health = read_lvm("missing", "my-vg", false);
    assert_string_equal(health->state, "degraded");
    assert_string_equal(states_of(health), "ok missing");
    expect_in(health->devices[1]->fix, "\"lvconvert --repair --yes my-vg/files NEW-DISK\"");
    expect_in(health->devices[1]->fix, "\"lvremove --yes my-vg/lvol0_pmspare\"");

    health = read_lvm("failed", "my-vg", false);
    assert_string_equal(states_of(health), "failed ok");
    expect_in(health->devices[0]->fix, "\"lvconvert --yes --replace /dev/sda my-vg/files NEW-DISK\"");

    health = read_lvm("lost", "wide", false);
    assert_string_equal(health->state, "damaged");
    assert_string_equal(health->devices[0]->fix, "");
}

static const Covey__V1__StorageHealth *read_volumes(const char *physical, const char *logical)
{
    struct inspection in;
    inspection_begin(&in, root, &arena);
    const bool is_sound = lvm_read_reports(&in, "vg", physical, logical);
    inspection_end(&in);
    assert_int_equal(is_sound, str_eq(in.report->health->state, "healthy"));
    return in.report->health;
}

static void lvm_image_on_no_disk(void **state)
{
    const Covey__V1__StorageHealth *health =
        read_volumes("  /dev/vdy|a|\n", "  lv||raid1|rwi-aor-r-|idle|lv_rimage_0(0),lv_rimage_1(0)\n"
                                        "  [lv_rimage_0]|lv|linear|iwi-aor---||/dev/vdy(1)\n"
                                        "  [lv_rimage_1]|lv|error|vwi-aor-r-||\n");
    assert_string_equal(states_of(health), "ok missing");
    expect_in(health->devices[1]->fix, "\"lvconvert --repair --yes vg/lv NEW-DISK\"");
}

static void lvm_raid10_is_lost_with_a_pair(void **state)
{
    for (int second = 0; second <= 2; second += 2) {
        const char *logical = "  lv||raid10|rwi-aor-p-|idle|\n";
        for (int i = 0; i < 4; i++) {
            logical = arena_printf(&arena, "%s  [lv_rimage_%d]|lv|linear|iwi-aor-%c-||\n", logical, i,
                                   i == 1 || i == second ? 'p' : '-');
        }
        assert_string_equal(read_volumes("  [unknown]|a|missing\n", logical)->state,
                            second == 0 ? "damaged" : "degraded");
    }
}

/* The health of the second image and of its parts is `image` and `part`. */
static const char *with_integrity(char image, char part, const char *action)
{
    return arena_printf(&arena,
                        "  lv||raid1|rwi-aor-%c-|%s|lv_rimage_0(0),lv_rimage_1(0)\n"
                        "  [lv_rimage_0]|lv|integrity|gwi-aor---||lv_rimage_0_iorig(0)\n"
                        "  [lv_rimage_0_imeta]||linear|ewi-ao----||/dev/vdy(9)\n"
                        "  [lv_rimage_0_iorig]||linear|-wi-ao----||/dev/vdy(1)\n"
                        "  [lv_rimage_1]|lv|integrity|gwi-aor-%c-||lv_rimage_1_iorig(0)\n"
                        "  [lv_rimage_1_imeta]||linear|ewi-ao--%c-||/dev/vdz(9)\n"
                        "  [lv_rimage_1_iorig]||linear|-wi-ao--%c-||/dev/vdz(1)\n",
                        image, action, image, part, part);
}

static void lvm_images_with_integrity(void **state)
{
    const char *both = "  /dev/vdy|a|\n  /dev/vdz|b|\n", *one = "  /dev/vdy|a|\n  [unknown]|b|missing\n";
    assert_string_equal(states_of(read_volumes(both, with_integrity('-', '-', "idle"))), "ok ok");
    assert_string_equal(states_of(read_volumes(both, with_integrity('r', '-', "idle"))), "ok failed");
    assert_string_equal(states_of(read_volumes(both, with_integrity('-', '-', "recover"))), "ok ok rebuilding");
    assert_string_equal(read_volumes(one, with_integrity('p', 'p', "idle"))->state, "degraded");
}

/* ---- ZFS ---- */

static const Covey__V1__StorageHealth *read_zfs(const char *paths_of, const char *guids_of)
{
    struct inspection in;
    inspection_begin(&in, root, &arena);
    zfs_read_status(&in, "tank", recorded(arena_printf(&arena, "zfs-%s-paths.txt", paths_of)),
                    recorded(arena_printf(&arena, "zfs-%s-guids.txt", guids_of)));
    inspection_end(&in);
    return in.report->health;
}

static void zfs_reports(void **state)
{
    const Covey__V1__StorageHealth *health = read_zfs("sound", "sound");
    assert_string_equal(health->state, "healthy");
    assert_string_equal(states_of(health), "ok ok");
    assert_string_equal(health->scrub->state, "finished");
    assert_non_null(health->scrub->date);

    health = read_zfs("missing", "missing");
    assert_string_equal(health->state, "degraded");
    expect_in(health->devices[1]->fix, "\"zpool replace -w tank 9651444697985849580 NEW-DISK\"");

    health = read_zfs("lost", "lost");
    assert_string_equal(health->state, "damaged");
    assert_true(health->devices[0]->checksum_errors > 0 && health->scrub->unrepaired_errors > 0);
    assert_null(strstr(health->devices[0]->fix, "NEW-DISK")); /* it is a file */

    health = read_zfs("sound", "missing"); /* a disk has failed between the two commands */
    assert_string_equal(health->state, "unknown");
}

static const Covey__V1__StorageHealth *read_status(const char *scan, const char *paths, const char *guids)
{
    struct inspection in;
    const char *head = arena_printf(
        &arena, "  pool: tank\n state: ONLINE\n  scan: %s\nconfig:\n\n\tNAME  STATE  READ WRITE CKSUM\n", scan);
    inspection_begin(&in, root, &arena);
    zfs_read_status(&in, "tank", arena_printf(&arena, "%s%s", head, paths), arena_printf(&arena, "%s%s", head, guids));
    inspection_end(&in);
    return in.report->health;
}

static void zfs_resilver_counts_from_its_start(void **state)
{
    const char *scan = "resilver in progress since Mon Jan  4 06:42:15 2027", *guids = "\t  11  ONLINE  0  0  0\n";
    assert_string_equal(states_of(read_status(scan, "\t  /dev/vdy  ONLINE  0  0  0\n", guids)), "ok rebuilding");
    assert_string_equal(states_of(read_status(scan, "\t  /dev/vdy  ONLINE  0  0  0  (resilvering)\n", guids)),
                        "rebuilding");
}

static void zfs_absent_disks(void **state)
{
    const Covey__V1__StorageHealth *health =
        read_status("none requested", "\t  /dev/vdy  REMOVED  0  0  0\n\tspares\n\t  12  UNAVAIL  was /dev/vdz\n",
                    "\t  11  REMOVED  0  0  0\n\tspares\n\t  12  UNAVAIL  was /dev/vdz\n");
    assert_string_equal(states_of(health), "missing missing");
    expect_in(health->devices[0]->fix, "\"zpool online tank 11\"");
    assert_string_equal(health->devices[1]->path, "/dev/vdz");
}

static void zfs_disk_keeps_its_identity_until_zfs_misses_it(void **state)
{
    StorageDevice known = COVEY__V1__STORAGE_DEVICE__INIT;
    known.serial = "ONE";
    block_remember("zfs 11", &known);
    read_status("", "\t  /dev/vdy  ONLINE  0  0  0\n", "\t  11  ONLINE  0  0  0\n");
    assert_string_equal(
        read_status("", "\t  /dev/vdy  UNAVAIL  0  0  0\n", "\t  11  UNAVAIL  0  0  0\n")->devices[0]->serial, "ONE");
}

/* ---- a disk that hangs ---- */

static sem_t disk_answers;
static _Atomic int read_count;

static const ProtobufCMessage *read_slowly(const void *argument, struct arena *own)
{
    StorageDevice *device = arena_alloc(own, sizeof *device);
    covey__v1__storage_device__init(device);
    device->read_errors = (uint64_t)++read_count;
    sem_wait(&disk_answers);
    return &device->base;
}

static void hung_reading_blocks_nobody(void **state)
{
    bool is_late = false;
    sem_init(&disk_answers, 0, 0);
    for (int i = 0; i < 3; i++) {
        reading_start("hung", read_slowly, "", 1, 0);
        assert_null(reading_await("hung", time_mono_ms(), &is_late, &arena));
        assert_true(is_late);
    }
    sem_post(&disk_answers);
    const StorageDevice *device = (StorageDevice *)reading_await("hung", time_mono_ms() + WAIT_MS, &is_late, &arena);
    assert_true(!is_late && device->read_errors == 1);

    reading_start("hung", read_slowly, "", 1, 0);
    device = (StorageDevice *)reading_await("hung", time_mono_ms(), &is_late, &arena);
    assert_true(is_late && device->read_errors == 1);
    sem_post(&disk_answers);
    device = (StorageDevice *)reading_await("hung", time_mono_ms() + WAIT_MS, &is_late, &arena);
    assert_true(!is_late && device->read_errors == 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(smart_verdicts),
        TEST(smart_silence_keeps_the_verdict),
        TEST(smart_counters_count_when_they_rise),
        TEST(smart_attributes_count_by_their_names),
        TEST(smart_of_scsi_disks),
        TEST(smart_attributes_count_while_they_fail),
        TEST(smart_warnings_are_no_predictions),
        TEST(disks_with_one_serial_number_are_judged_apart),
        TEST(a_renamed_disk_keeps_its_counters),
        TEST(unchanged_records_are_not_written),
        TEST(scrub_results),
        TEST(dead_mirror_disk_loses_no_data),
        TEST(read_faults_need_a_spare_copy),
        TEST(only_a_reboot_makes_a_scrub_resumable),
        TEST(md_members),
        TEST(lvm_reports),
        TEST(lvm_image_on_no_disk),
        TEST(lvm_raid10_is_lost_with_a_pair),
        TEST(lvm_images_with_integrity),
        TEST(zfs_reports),
        TEST(zfs_resilver_counts_from_its_start),
        TEST(zfs_absent_disks),
        TEST(zfs_disk_keeps_its_identity_until_zfs_misses_it),
        TEST(hung_reading_blocks_nobody),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
