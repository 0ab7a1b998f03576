/* See scrub.h. */
#include "scrub.h"

#include "records.h"
#include "server/agent/storage/drivers/mirrors.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"

#include "proto/core/time_units.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define IO_CLASS_IDLE "3"

enum {
    START_S = 120,  /* a scrub that begins this soon after covey's request is covey's */
    STARTING_S = 5, /* one that has begun counts as running for this long, unless it has a result */
    KEY_BYTES = 64,
};

/* ---- the status file of btrfs-progs ---- */

/* The last scrub of all devices. */
struct scrub_status {
    bool exists, is_complete;
    int64_t started_s; /* 0 during its first seconds */
    int64_t active_s;  /* when it was started or last resumed */
    uint64_t repaired, unrepaired;
    int unrepaired_devices; /* without the absent ones */
};

static bool is_absent(const struct scrub_subject *subject, uint64_t id)
{
    for (int i = 0; i < subject->absent_count; i++) {
        if (subject->absent[i] == id) {
            return true;
        }
    }
    return false;
}

static int64_t read_field(const char *line, const char *field)
{
    const char *at = strstr(line, field);
    return at != NULL ? strtoll(at + strlen(field), NULL, 10) : 0;
}

/* After a heading, each device has a line like "UUID:1|data_extents_scrubbed:5|...|finished:1". */
static struct scrub_status parse_status(const char *text, const struct scrub_subject *subject)
{
    struct scrub_status status = {.is_complete = true};
    char *copy = xstrdup(text), *rest = copy;
    for (const char *line = NULL; (line = strsep(&rest, "\n")) != NULL;) {
        if (strstr(line, "|finished:") == NULL) {
            continue;
        }
        const int64_t started_s = read_field(line, "|t_start:"), resumed_s = read_field(line, "|t_resumed:");
        status.exists = true;
        status.is_complete =
            status.is_complete && read_field(line, "|finished:") != 0 && read_field(line, "|canceled:") == 0;
        status.started_s = started_s > status.started_s ? started_s : status.started_s;
        status.active_s = resumed_s > status.active_s ? resumed_s : status.active_s;
        status.repaired += (uint64_t)read_field(line, "|corrected_errors:");
        const uint64_t unrepaired = (uint64_t)read_field(line, "|uncorrectable_errors:");
        status.unrepaired += unrepaired;
        status.unrepaired_devices += unrepaired > 0 && !is_absent(subject, (uint64_t)read_field(line, ":"));
    }
    free(copy);
    status.is_complete = status.is_complete && status.exists;
    status.active_s = status.started_s > status.active_s ? status.started_s : status.active_s;
    return status;
}

/* ---- covey's own records ---- */

struct request_record {
    json_int_t since_s; /* see ScrubFacts */
    json_int_t asked_s; /* when covey last started a scrub, by the clock that btrfs-progs uses; or 0 */
    json_int_t resumed_s;
};

static bool load_request(const char *key, struct request_record *out)
{
    json_t *stored = record_get(key);
    *out = (struct request_record){0};
    const bool found = json_unpack(stored, "{s:I, s:I, s:I}", "since", &out->since_s, "asked", &out->asked_s, "resumed",
                                   &out->resumed_s) == 0;
    json_decref(stored);
    return found;
}

static int store_request(const char *key, const struct request_record *record, struct error *err)
{
    return record_put(
        key,
        json_pack("{s:I, s:I, s:I}", "since", record->since_s, "asked", record->asked_s, "resumed", record->resumed_s),
        err);
}

/* A new scrub replaces the status file at once, but only its end shows that the damage is gone. */
static struct scrub_findings update_findings(const struct inspection *in, const struct scrub_subject *subject,
                                             const struct scrub_status *status)
{
    const char *key = arena_printf(in->arena, "damage %s", subject->uuid);
    json_t *stored = record_get(key);
    json_int_t clean_s = 0, explained = 0; /* the last clean scrub; the faults that have lost no data */
    int is_lost = 0;
    (void)json_unpack(stored, "{s:b, s:I, s:I}", "lost", &is_lost, "clean", &clean_s, "explained", &explained);
    if (status->unrepaired > 0) {
        /* A dead disk cannot be repaired either, although its mirror has all data. */
        is_lost |=
            status->unrepaired_devices > 0 && status->unrepaired_devices + subject->absent_count > subject->tolerance;
    } else if (status->is_complete && !subject->is_running && (status->started_s != clean_s || is_lost != 0)) {
        is_lost = 0;
        clean_s = status->started_s;
        explained = (json_int_t)subject->read_faults;
    }
    const bool has_fallen = (json_int_t)subject->read_faults < explained;
    if (subject->absent_count < subject->tolerance || (has_fallen && subject->absent_count > 0)) {
        /* btrfs has repaired them from another device, or a device with faults has left the sum. */
        explained = (json_int_t)subject->read_faults;
    } else if (has_fallen) { /* the counters were reset */
        explained = 0;
    }
    if (stored != NULL || status->exists || explained > 0) {
        record_put(key, json_pack("{s:b, s:I, s:I}", "lost", is_lost, "clean", clean_s, "explained", explained),
                   ERROR_IGNORED); /* it still counts until the daemon restarts */
    }
    json_decref(stored);
    return (struct scrub_findings){is_lost != 0, (json_int_t)subject->read_faults > explained};
}

/* ---- the report ---- */

static int64_t boot_time_s(void)
{
    struct timespec up = {0};
    clock_gettime(CLOCK_BOOTTIME, &up);
    return time(NULL) - up.tv_sec;
}

static Covey__V1__StorageScrub *describe(const struct scrub_status *status, const struct request_record *request,
                                         bool is_running, struct arena *arena)
{
    const int64_t asked_ago_s = time(NULL) - (request->resumed_s != 0 ? request->resumed_s : request->asked_s);
    const int64_t starting_s = status->started_s == 0 ? START_S : STARTING_S;
    const bool is_starting = asked_ago_s >= 0 && asked_ago_s < starting_s && !status->is_complete;
    const int64_t started_s = status->started_s != 0 ? status->started_s : request->asked_s;
    Covey__V1__StorageScrub *scrub = arena_alloc(arena, sizeof *scrub);
    covey__v1__storage_scrub__init(scrub);
    scrub->state = is_running || is_starting ? "running"
                   : status->is_complete     ? "finished"
                   : status->exists          ? "interrupted"
                                             : "none";
    scrub->by_covey = status->exists && started_s >= request->asked_s && started_s <= request->asked_s + START_S &&
                      request->asked_s != 0;
    scrub->repaired_errors = status->repaired;
    scrub->unrepaired_errors = status->unrepaired;
    if (status->exists && started_s != 0) {
        scrub->date = arena_alloc(arena, sizeof *scrub->date);
        google__protobuf__timestamp__init(scrub->date);
        scrub->date->seconds = started_s;
    }
    return scrub;
}

static void report_scrub(struct inspection *in, const struct scrub_subject *subject, const struct scrub_status *status)
{
    const char *key = arena_printf(in->arena, "scrub %s", subject->uuid);
    const int64_t now_s = time_unix_ns() / NS_PER_S;
    struct request_record request;
    if (!load_request(key, &request) || request.since_s > now_s) { /* the clock may have been set back */
        request.since_s = now_s;
        store_request(key, &request, ERROR_IGNORED); /* it still counts until the daemon restarts */
    }
    Covey__V1__StorageScrub *scrub = describe(status, &request, subject->is_running, in->arena);
    in->report->health->scrub = scrub;
    if (subject->is_ready) {
        Covey__Internal__V1__ScrubFacts *facts = arena_alloc(in->arena, sizeof *facts);
        covey__internal__v1__scrub_facts__init(facts);
        facts->file_system = arena_strdup(in->arena, subject->uuid);
        facts->since_unix_s = request.since_s;
        /* One that was cancelled since the boot stays cancelled. */
        facts->resumable = scrub->by_covey && str_eq(scrub->state, "interrupted") && status->active_s < boot_time_s() &&
                           request.asked_s < boot_time_s() && request.resumed_s < boot_time_s();
        in->report->scrubbing = facts;
    }
}

struct scrub_findings scrub_inspect(struct inspection *in, const struct scrub_subject *subject)
{
    char *text = sysfs_text(in->root, "/var/lib/btrfs/scrub.status.%s", subject->uuid);
    const struct scrub_status status = parse_status(text, subject);
    free(text);
    if (in->depth == 0) {
        report_scrub(in, subject, &status);
    }
    return update_findings(in, subject, &status);
}

/* ---- starting ---- */

int scrub_start(const char *directory, bool resume, struct error *err)
{
    char uuid[FILE_SYSTEM_ID_SIZE], key[KEY_BYTES];
    const int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const int failure = fd >= 0 && btrfs_identify(fd, uuid) != 0 ? 0 : errno;
    if (fd >= 0) {
        close(fd);
    }
    if (fd < 0 || failure != 0) {
        return error_errno(err, failure, "Failed to open the btrfs file system of %s", directory);
    }
    struct request_record request;
    snprintf(key, sizeof key, "scrub %s", uuid);
    load_request(key, &request);
    request.resumed_s = resume ? time(NULL) : 0;
    request.asked_s = resume ? request.asked_s : time(NULL);
    request.since_s = resume ? request.since_s : time_unix_ns() / NS_PER_S;
    if (TOOL(err, "nice", "-n", "19", "btrfs", "scrub", resume ? "resume" : "start", "-q", "-c", IO_CLASS_IDLE,
             directory) != STATUS_OK) {
        return (int)err->code;
    }
    store_request(key, &request, ERROR_IGNORED); /* it still counts until the daemon restarts */
    return STATUS_OK;
}
