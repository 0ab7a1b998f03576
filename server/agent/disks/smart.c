/* See smart.h. A disk's overall verdict misses many failing disks, so counters of lost sectors that rise count too. */
#include "smart.h"

#include "readings.h"
#include "records.h"
#include "server/agent/system/tools.h"

#include "proto/core/time_units.h"
#include <fnmatch.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

static const struct smart_fault too_hot = {"reports a critical temperature", "Improve the cooling of the disk."};

enum {
    INTERVAL_MS = 30 * 60 * 1000, /* as in smartd; more frequent commands keep some disks from falling asleep */
    FRESH_MS = 5000,
    PROGRAM_MS = 60 * 1000,
    OUTPUT_BYTES_MAX = 1 << 20,
    KEY_BYTES_MAX = 256,
    RISE_REPORTED_S = 30 * 24 * 3600,
    NVME_TOO_HOT = 0x02, /* a bit of its critical warning */
    SCSI_WARNING = 0x0b, /* the additional sense code that is no prediction of a failure */
};

/* Vendors give an attribute's number other meanings, which smartctl's database of disks shows by the name. */
struct counter {
    const char *name;
    int ata_attribute;
    const char *ata_name; /* a pattern for fnmatch() */
    const char *keys[3];  /* of nested objects, for NVMe and SCSI */
};

static const struct counter counters[] = {
    {"reallocated sectors", .ata_attribute = 5, .ata_name = "*"},
    {"uncorrectable reads", .ata_attribute = 187, .ata_name = "!(Unknown*)"},
    {"uncorrectable sectors", .ata_attribute = 198, .ata_name = "*@(Unc|UNC|UErr)*"},
    {"media errors", .keys = {"nvme_smart_health_information_log", "media_errors"}},
    {"grown defects", .keys = {"scsi_grown_defect_list"}},
    {"failed reads", .keys = {"scsi_error_counter_log", "read", "total_uncorrected_errors"}},
    {"failed writes", .keys = {"scsi_error_counter_log", "write", "total_uncorrected_errors"}},
};
static const struct counter pending_sectors = {.ata_attribute = 197,
                                               .ata_name = "@(Current_Pending_Sector|Pending_Sector_Count)"};
enum { COUNTERS = countof(counters) };

struct smart_record {
    const char *serial;         /* the disk's own, or NULL */
    struct smart_fault verdict; /* the disk's own */
    int64_t values[COUNTERS];   /* -1 if unknown */
    int64_t risen_s[COUNTERS];
};

/* Returns NULL for a missing or empty text. */
static const char *read_text(const json_t *object, const char *field, struct arena *arena)
{
    const char *text = json_string_value(json_object_get(object, field));
    return str_empty(text) ? NULL : arena_strdup(arena, text);
}

/* Drops the counters of another disk than `serial`, which has been in the same bay. NULL accepts any disk. */
static struct smart_record load_record(const char *key, const char *serial, struct arena *arena)
{
    json_t *stored = record_get(key);
    struct smart_record record = {.serial = read_text(stored, "serial", arena),
                                  .verdict = {read_text(stored, "verdict", arena), read_text(stored, "fix", arena)}};
    if (serial != NULL && record.serial != NULL && !str_eq(serial, record.serial)) {
        json_object_clear(stored);
    }
    record.serial = serial != NULL ? serial : record.serial;
    for (size_t i = 0; i < COUNTERS; i++) {
        json_int_t value = -1, risen_s = 0;
        (void)json_unpack(json_object_get(stored, counters[i].name), "[I, I]", &value, &risen_s); /* may be absent */
        record.values[i] = value;
        record.risen_s[i] = risen_s;
    }
    json_decref(stored);
    return record;
}

static void store_record(const char *key, const struct smart_record *record)
{
    json_t *stored = json_pack("{s:s*, s:s*, s:s*}", "serial", record->serial, "verdict", record->verdict.text, "fix",
                               record->verdict.fix);
    for (size_t i = 0; i < COUNTERS; i++) {
        if (record->values[i] >= 0) {
            json_object_set_new(stored, counters[i].name,
                                json_pack("[I, I]", (json_int_t)record->values[i], (json_int_t)record->risen_s[i]));
        }
    }
    record_put(key, stored, ERROR_IGNORED); /* it still counts until the daemon restarts */
}

/* ---- smartctl's output ---- */

/* Returns -1 for a missing or implausible number. */
static int64_t read_number(const json_t *object, const char *field)
{
    const json_t *value = json_object_get(object, field);
    return json_is_real(value) && json_real_value(value) < (double)INT64_MAX ? (int64_t)json_real_value(value) : -1;
}

/* Returns -1 if the disk lacks the attribute. Vendors keep other data in the upper bytes of the raw value. */
static int64_t read_ata_attribute(const json_t *output, const struct counter *counter)
{
    const json_t *table = json_object_get(json_object_get(output, "ata_smart_attributes"), "table");
    for (size_t i = 0; i < json_array_size(table); i++) {
        const json_t *row = json_array_get(table, i);
        const char *name = json_string_value(json_object_get(row, "name"));
        if (read_number(row, "id") == counter->ata_attribute && name != NULL &&
            fnmatch(counter->ata_name, name, FNM_EXTMATCH) == 0) {
            const int64_t raw = read_number(json_object_get(row, "raw"), "value");
            return raw >= 0 ? raw & UINT16_MAX : -1;
        }
    }
    return -1;
}

static int64_t read_counter(const json_t *output, const struct counter *counter)
{
    if (counter->ata_name != NULL) {
        return read_ata_attribute(output, counter);
    }
    size_t last = 0;
    while (last + 1 < countof(counter->keys) && counter->keys[last + 1] != NULL) {
        output = json_object_get(output, counter->keys[last++]);
    }
    return read_number(output, counter->keys[last]);
}

/* Returns the name of an ATA attribute that is at its threshold now, or NULL. Of the attributes of age, only those of
 * the temperature count, because the others only say that the disk has outlived its design. */
static const char *find_failing_attribute(const json_t *output, bool of_temperature)
{
    const json_t *table = json_object_get(json_object_get(output, "ata_smart_attributes"), "table");
    for (size_t i = 0; i < json_array_size(table); i++) {
        const json_t *row = json_array_get(table, i);
        const char *name = json_string_value(json_object_get(row, "name"));
        const bool is_temperature = name != NULL && strstr(name, "Temperature") != NULL;
        if (str_eq(json_string_value(json_object_get(row, "when_failed")), "now") && is_temperature == of_temperature &&
            (is_temperature || json_is_true(json_object_get(json_object_get(row, "flags"), "prefailure")))) {
            return name;
        }
    }
    return NULL;
}

/* `qualifier` is the ASCQ of the SCSI standard. */
static struct smart_fault explain_scsi_warning(int64_t qualifier, struct arena *arena)
{
    if (qualifier == 0x01 || qualifier == 0x0a || qualifier == 0x0c) {
        return too_hot;
    }
    if (qualifier >= 0x03 && qualifier <= 0x05) {
        return (struct smart_fault){.text = "has failed its self-test or its scan of the medium"};
    }
    return (struct smart_fault){arena_printf(arena, "reports the SCSI warning 0B/%02X", (unsigned)qualifier),
                                "Check the disk's enclosure and power; \"smartctl --health\" explains the warning."};
}

static struct smart_fault read_verdict(const json_t *output, struct arena *arena)
{
    static const struct {
        int bit;
        const char *text;
    } warnings[] = {{0x08, "reports that it has become read-only"},
                    {0x04, "reports that it is no longer reliable"},
                    {0x01, "reports that its spare blocks are running out"},
                    {0x10, "reports that its protection against power loss has failed"}};
    const int64_t bits = read_number(json_object_get(output, "nvme_smart_health_information_log"), "critical_warning");
    for (size_t i = 0; bits > 0 && i < countof(warnings); i++) {
        if ((bits & warnings[i].bit) != 0) {
            return (struct smart_fault){.text = warnings[i].text};
        }
    }
    const json_t *status = json_object_get(output, "smart_status"), *sense = json_object_get(status, "scsi");
    const char *attribute = find_failing_attribute(output, false);
    if (read_number(sense, "asc") == SCSI_WARNING) {
        return explain_scsi_warning(read_number(sense, "ascq"), arena);
    }
    if (attribute != NULL) {
        return (struct smart_fault){.text = arena_printf(arena, "predicts its own failure by %.40s", attribute)};
    }
    if (json_is_false(json_object_get(status, "passed")) && bits != NVME_TOO_HOT) {
        return (struct smart_fault){.text = "predicts its own failure"};
    }
    if (read_ata_attribute(output, &pending_sectors) > 0) {
        return (struct smart_fault){.text = "has sectors that it cannot read"};
    }
    return bits == NVME_TOO_HOT || find_failing_attribute(output, true) != NULL ? too_hot : (struct smart_fault){0};
}

static const char *explain_silence(const json_t *output, struct arena *arena)
{
    const json_t *messages = json_object_get(json_object_get(output, "smartctl"), "messages");
    const char *message = json_string_value(json_object_get(json_array_get(messages, 0), "string"));
    if (output == NULL) {
        return "smartctl has printed no JSON";
    }
    return message != NULL ? arena_printf(arena, "%.200s", message) : "it has no SMART data";
}

const char *smart_record_output(const char *key, const char *text, int64_t now_s, struct arena *arena)
{
    json_t *output = json_loads(text, JSON_DECODE_INT_AS_REAL, NULL); /* NVMe's counters have 128 bits */
    if (!json_is_boolean(json_object_get(json_object_get(output, "smart_status"), "passed"))) {
        const char *reason = explain_silence(output, arena);
        json_decref(output);
        return reason;
    }
    struct smart_record record = load_record(key, read_text(output, "serial_number", arena), arena);
    record.verdict = read_verdict(output, arena);
    for (size_t i = 0; i < COUNTERS; i++) {
        const int64_t value = read_counter(output, &counters[i]);
        if (record.values[i] >= 0 && value > record.values[i]) {
            record.risen_s[i] = now_s;
        }
        record.values[i] = value >= 0 ? value : record.values[i];
    }
    store_record(key, &record);
    /* Such a SCSI disk always passes, but it still counts its errors. */
    const bool is_off = json_is_false(json_object_get(json_object_get(output, "smart_support"), "enabled"));
    json_decref(output);
    return is_off ? "its SMART is off, which \"smartctl --smart=on\" changes" : NULL;
}

/* Heat must not hide that the disk loses sectors. */
struct smart_fault smart_recorded_fault(const char *key, int64_t now_s, struct arena *arena)
{
    const struct smart_record record = load_record(key, NULL, arena);
    for (size_t i = 0; i < COUNTERS && (record.verdict.text == NULL || record.verdict.fix != NULL); i++) {
        if (record.risen_s[i] != 0 && now_s - record.risen_s[i] < RISE_REPORTED_S) {
            return (struct smart_fault){
                .text = arena_printf(arena, "has reported more %s in the last 30 days", counters[i].name)};
        }
    }
    return record.verdict;
}

const char *smart_recorded_serial(const char *key, struct arena *arena)
{
    return load_record(key, NULL, arena).serial;
}

/* Such as "reallocated sectors: 12, uncorrectable reads: 1", or "" if all are zero. */
static const char *describe_counters(const char *key, struct arena *arena)
{
    const struct smart_record record = load_record(key, NULL, arena);
    const char *text = "";
    for (size_t i = 0; i < COUNTERS; i++) {
        if (record.values[i] > 0) {
            text = arena_printf(arena, "%s%s%s: %lld", text, str_empty(text) ? "" : ", ", counters[i].name,
                                (long long)record.values[i]);
        }
    }
    return text;
}

/* ---- running smartctl ---- */

struct smart_query {
    char key[KEY_BYTES_MAX], path[NAME_MAX];
    const char *type; /* static */
};

/* The result has only `detail`: why the disk is not checked. */
static const ProtobufCMessage *run_smartctl(const void *argument, struct arena *arena)
{
    static const char *const environment[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    const struct smart_query *query = argument;
    /* Without --info, a SCSI device that has no SMART passes, such as the volume of a RAID controller. */
    const char *errors = str_eq(query->type, "auto") ? "--log=error" : NULL;
    const char *const argv[] = {"smartctl", "--json",    "--nocheck=standby", "--info", "--health", "--attributes",
                                "--device", query->type, query->path,         errors,   NULL};
    struct process_result result = {0};
    struct error err = ERROR_INIT;
    StorageDevice *outcome = arena_alloc(arena, sizeof *outcome);
    covey__v1__storage_device__init(outcome);
    /* The exit status is a mask of findings, which the output has too. */
    const char *reason = process_run(argv, environment, NULL, OUTPUT_BYTES_MAX, PROGRAM_MS, &result, &err) == STATUS_OK
                             ? smart_record_output(query->key, result.out.data, time_unix_ns() / NS_PER_S, arena)
                             : err.text;
    outcome->detail = arena_strdup(arena, reason != NULL ? reason : "");
    process_result_free(&result);
    return &outcome->base;
}

/* The kernel's sequence number tells a disk from the one that had its bay, name and serial number before. */
static const char *reading_key(struct inspection *in, const char *name)
{
    return arena_printf(in->arena, "%s %s", block_smart_key(in, name), block_attribute(in, name, "diskseq"));
}

/* Returns NULL for a device without SMART. smartctl's own detection can wake an ATA disk. */
static const char *device_type(const struct inspection *in, const char *name)
{
    if (str_prefix(name, "nvme")) {
        return "nvme";
    }
    if (!str_prefix(name, "sd")) {
        return NULL;
    }
    return str_eq(block_attribute(in, name, "device/vendor"), "ATA") ? "sat" : "auto";
}

static void set_unchecked(StorageDevice *disk, const char *reason, struct arena *arena)
{
    device_set_state(disk, DEVICE_UNCHECKED, arena_printf(arena, "is not checked: %s", reason), "");
}

void smart_request(struct inspection *in, const char *name, StorageDevice *disk)
{
    struct smart_query query = {.type = device_type(in, name)};
    if (query.type == NULL) {
        set_unchecked(disk, "it has no SMART data", in->arena);
    } else if (!host__has_tool("smartctl")) {
        set_unchecked(disk, "smartctl is not installed", in->arena);
    } else if (str_eq(block_attribute(in, name, "device/power/runtime_status"), "suspended")) {
        set_unchecked(disk, "it sleeps", in->arena); /* opening its device file would wake it */
    } else {
        snprintf(query.key, sizeof query.key, "%s", block_smart_key(in, name));
        snprintf(query.path, sizeof query.path, "%s", disk->path);
        /* An open web UI runs the doctor again and again, which must not keep a disk spinning. */
        const bool is_fresh = in->fresh && str_eq(block_attribute(in, name, "queue/rotational"), "0");
        reading_start(reading_key(in, name), run_smartctl, &query, sizeof query, is_fresh ? FRESH_MS : INTERVAL_MS);
    }
}

void smart_await(struct inspection *in, const struct leaf *leaf, StorageDevice *disk, int64_t deadline_ms)
{
    const char *key = block_smart_key(in, leaf->name);
    if (device_state_of_name(disk->state) == DEVICE_OK) {
        bool is_late = false;
        const StorageDevice *outcome =
            (const StorageDevice *)reading_await(reading_key(in, leaf->name), deadline_ms, &is_late, in->arena);
        if (is_late || outcome == NULL) {
            set_unchecked(disk, "smartctl has not answered", in->arena);
        } else if (!str_empty(outcome->detail)) {
            set_unchecked(disk, outcome->detail, in->arena);
        }
    }
    /* The first reading can change the serial number, by which the leader joins the faults of all layers. */
    block_identify(in, leaf->name, disk);
    for (size_t i = 0; i < in->report->health->n_devices; i++) {
        if (str_eq(in->report->health->devices[i]->disk, disk->disk)) {
            in->report->health->devices[i]->serial = disk->serial;
        }
    }
    const struct smart_fault fault = smart_recorded_fault(key, time_unix_ns() / NS_PER_S, in->arena);
    const char *counts = describe_counters(key, in->arena);
    if (fault.text != NULL) {
        device_set_state(disk, DEVICE_FAULTY,
                         str_empty(counts) ? fault.text : arena_printf(in->arena, "%s (%s)", fault.text, counts),
                         fault.fix != NULL ? fault.fix : leaf->replacement);
    } else if (device_state_of_name(disk->state) == DEVICE_OK && !str_empty(counts)) {
        disk->detail = arena_printf(in->arena, "is ok, but has had errors earlier (%s)", counts);
    }
}
