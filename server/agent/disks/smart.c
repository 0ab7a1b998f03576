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

#define TOO_HOT "reports a critical temperature"

enum {
    INTERVAL_MS = 30 * 60 * 1000, /* as in smartd; more frequent commands keep some disks from falling asleep */
    FRESH_MS = 5000,
    PROGRAM_MS = 60 * 1000,
    OUTPUT_BYTES_MAX = 1 << 20,
    KEY_BYTES_MAX = 256,
    RISE_REPORTED_S = 30 * 24 * 3600,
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
    const char *verdict;      /* the disk's own, or "" */
    int64_t values[COUNTERS]; /* -1 if unknown */
    int64_t risen_s[COUNTERS];
};

static struct smart_record load_record(const char *key, struct arena *arena)
{
    json_t *stored = record_get(key);
    const char *verdict = json_string_value(json_object_get(stored, "verdict"));
    struct smart_record record = {.verdict = arena_strdup(arena, verdict != NULL ? verdict : "")};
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
    json_t *stored = json_pack("{s:s}", "verdict", record->verdict);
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

static const char *read_verdict(const json_t *output)
{
    static const struct {
        int bit;
        const char *text;
    } warnings[] = {{0x08, "reports that it has become read-only"},
                    {0x04, "reports that it is no longer reliable"},
                    {0x01, "reports that its spare blocks are running out"},
                    {0x10, "reports that its protection against power loss has failed"},
                    {0x02, TOO_HOT}};
    const int64_t bits = read_number(json_object_get(output, "nvme_smart_health_information_log"), "critical_warning");
    for (size_t i = 0; bits > 0 && i < countof(warnings); i++) {
        if ((bits & warnings[i].bit) != 0) {
            return warnings[i].text;
        }
    }
    if (json_is_false(json_object_get(json_object_get(output, "smart_status"), "passed"))) {
        return "predicts its own failure";
    }
    return read_ata_attribute(output, &pending_sectors) > 0 ? "has sectors that it cannot read" : "";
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
    struct smart_record record = load_record(key, arena);
    record.verdict = read_verdict(output);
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

const char *smart_recorded_fault(const char *key, int64_t now_s, struct arena *arena)
{
    const struct smart_record record = load_record(key, arena);
    if (!str_empty(record.verdict)) {
        return record.verdict;
    }
    for (size_t i = 0; i < COUNTERS; i++) {
        if (record.risen_s[i] != 0 && now_s - record.risen_s[i] < RISE_REPORTED_S) {
            return arena_printf(arena, "has reported more %s in the last 30 days", counters[i].name);
        }
    }
    return NULL;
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

static const char *key_of(const StorageDevice *disk, struct arena *arena)
{
    return arena_printf(arena, "smart %.100s %.100s", disk->model, str_empty(disk->serial) ? disk->path : disk->serial);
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

void smart_request(const struct inspection *in, const char *name, StorageDevice *disk)
{
    struct smart_query query = {.type = device_type(in, name)};
    if (query.type == NULL) {
        set_unchecked(disk, "it has no SMART data", in->arena);
    } else if (!host__has_tool("smartctl")) {
        set_unchecked(disk, "smartctl is not installed", in->arena);
    } else if (str_eq(block_attribute(in, name, "device/power/runtime_status"), "suspended")) {
        set_unchecked(disk, "it sleeps", in->arena); /* opening its device file would wake it */
    } else {
        snprintf(query.key, sizeof query.key, "%s", key_of(disk, in->arena));
        snprintf(query.path, sizeof query.path, "%s", disk->path);
        /* An open web UI runs the doctor again and again, which must not keep a disk spinning. */
        const bool is_fresh = in->fresh && str_eq(block_attribute(in, name, "queue/rotational"), "0");
        reading_start(query.key, run_smartctl, &query, sizeof query, is_fresh ? FRESH_MS : INTERVAL_MS);
    }
}

void smart_await(const struct inspection *in, StorageDevice *disk, const char *replacement, int64_t deadline_ms)
{
    const char *key = key_of(disk, in->arena);
    if (device_state_of_name(disk->state) == DEVICE_OK) {
        bool is_late = false;
        const StorageDevice *outcome = (const StorageDevice *)reading_await(key, deadline_ms, &is_late, in->arena);
        if (is_late || outcome == NULL) {
            set_unchecked(disk, "smartctl has not answered", in->arena);
        } else if (!str_empty(outcome->detail)) {
            set_unchecked(disk, outcome->detail, in->arena);
        }
    }
    const char *fault = smart_recorded_fault(key, time_unix_ns() / NS_PER_S, in->arena);
    if (fault != NULL) {
        device_set_state(disk, DEVICE_FAULTY, fault,
                         str_eq(fault, TOO_HOT) ? "Improve the cooling of the disk." : replacement);
    }
}
