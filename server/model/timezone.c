/* See timezone.h. A zone file lists transitions, and ends with a POSIX TZ string for all times after the last one. */
#include "timezone.h"

#include "proto/core/core.h"
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define ZONE_DIRECTORY "/usr/share/zoneinfo"

enum {
    ZONE_FILE_BYTES_MAX = 256 << 10, /* the largest files have about 4 KiB */
    HEADER_BYTES = 44,
    TYPE_BYTES = 6, /* offset, daylight flag, index of the abbreviation */
    HOUR_S = 3600,
    DAY_S = 24 * HOUR_S,
    RULE_HOURS_MAX = 167,
};

/* When daylight saving time begins or ends: "Mmonth.week.weekday/time". The database uses no other form. */
struct yearly_change {
    int month, week, weekday; /* week 5 is the last one */
    int64_t time_s;           /* after local midnight */
};

struct zone {
    bool host;
    struct buf file;
    const uint8_t *times, *type_indexes, *types, *abbreviations; /* point into the file */
    size_t time_count, type_count, abbreviation_bytes;
    bool has_rule, has_daylight;
    struct zone_offset standard, daylight;
    struct yearly_change begin, end;
};

/* ---- the POSIX TZ string ---- */

static bool skip_char(const char **at, char wanted)
{
    if (**at != wanted) {
        return false;
    }
    ++*at;
    return true;
}

static bool parse_number(const char **at, int min, int max, int *out)
{
    char *end = NULL;
    if (!isdigit((unsigned char)**at)) {
        return false;
    }
    const long number = strtol(*at, &end, 10);
    *at = end;
    *out = (int)number;
    return number >= min && number <= max;
}

/* [+-]hh[:mm[:ss]] */
static bool parse_duration(const char **at, int64_t *out_s)
{
    int hours = 0, minutes = 0, seconds = 0;
    const bool negative = !skip_char(at, '+') && skip_char(at, '-');
    if (!parse_number(at, 0, RULE_HOURS_MAX, &hours) || (skip_char(at, ':') && !parse_number(at, 0, 59, &minutes)) ||
        (skip_char(at, ':') && !parse_number(at, 0, 59, &seconds))) {
        return false;
    }
    *out_s = (((int64_t)hours * 60 + minutes) * 60 + seconds) * (negative ? -1 : 1);
    return true;
}

/* An abbreviation, then an offset west of UTC, which may be omitted when `optional`. */
static bool parse_offset(const char **at, bool optional, struct zone_offset *out)
{
    int64_t west_s = 0;
    const bool quoted = skip_char(at, '<');
    const size_t len = strcspn(*at, quoted ? ">\n" : "0123456789+-,\n");
    snprintf(out->abbreviation, sizeof out->abbreviation, "%.*s", (int)len, *at);
    *at += len;
    if (len == 0 || (quoted && !skip_char(at, '>'))) {
        return false;
    }
    if (optional && **at == ',') {
        return true;
    }
    if (!parse_duration(at, &west_s)) {
        return false;
    }
    out->east_s = -west_s;
    return true;
}

static bool parse_change(const char **at, struct yearly_change *out)
{
    out->time_s = (int64_t)2 * HOUR_S;
    return skip_char(at, ',') && skip_char(at, 'M') && parse_number(at, 1, 12, &out->month) && skip_char(at, '.') &&
           parse_number(at, 1, 5, &out->week) && skip_char(at, '.') && parse_number(at, 0, 6, &out->weekday) &&
           (!skip_char(at, '/') || parse_duration(at, &out->time_s));
}

static bool parse_rule(const char *at, struct zone *zone)
{
    if (!skip_char(&at, '\n')) {
        return false;
    }
    zone->has_rule = *at != '\n';
    if (zone->has_rule && !parse_offset(&at, false, &zone->standard)) {
        return false;
    }
    zone->has_daylight = *at != '\n';
    if (!zone->has_daylight) {
        return true;
    }
    zone->daylight.east_s = zone->standard.east_s + HOUR_S;
    return parse_offset(&at, true, &zone->daylight) && parse_change(&at, &zone->begin) &&
           parse_change(&at, &zone->end) && *at == '\n';
}

/* The Unix time of a change in a year (counted from 1900); `east_s` is the offset before it. */
static int64_t change_time(const struct yearly_change *change, int year, int64_t east_s)
{
    struct tm first = {.tm_year = year, .tm_mon = change->month - 1, .tm_mday = 1};
    struct tm last = {.tm_year = year, .tm_mon = change->month, .tm_mday = 0};
    const int64_t first_s = timegm(&first);
    timegm(&last);
    int64_t days = (change->weekday - first.tm_wday + 7) % 7 + 7 * (change->week - 1);
    if (days >= last.tm_mday) {
        days -= 7;
    }
    return first_s + days * DAY_S + change->time_s - east_s;
}

static struct zone_offset rule_offset(const struct zone *zone, int64_t unix_s)
{
    const time_t local = (time_t)(unix_s + zone->standard.east_s);
    struct tm date;
    if (!zone->has_daylight || gmtime_r(&local, &date) == NULL) {
        return zone->standard;
    }
    const int64_t begin = change_time(&zone->begin, date.tm_year, zone->standard.east_s);
    const int64_t end = change_time(&zone->end, date.tm_year, zone->daylight.east_s);
    const bool daylight = begin < end ? unix_s >= begin && unix_s < end : unix_s >= begin || unix_s < end;
    return daylight ? zone->daylight : zone->standard;
}

/* ---- the file ---- */

static uint64_t read_big_endian(const uint8_t *at, size_t bytes)
{
    uint64_t value = 0;
    for (size_t i = 0; i < bytes; i++) {
        value = value << 8 | at[i];
    }
    return value;
}

/* Reads the header and data block at *offset, whose times have `time_bytes` bytes, and moves *offset behind them. */
static bool parse_block(struct zone *zone, size_t time_bytes, uint64_t *offset)
{
    enum { UTC_FLAGS, STANDARD_FLAGS, LEAP_SECONDS, TIMES, TYPES, ABBREVIATION_BYTES, COUNTS };
    const uint8_t *header = (const uint8_t *)zone->file.data + *offset;
    uint64_t counts[COUNTS];
    if (zone->file.len - *offset < HEADER_BYTES || memcmp(header, "TZif", 4) != 0 || header[4] < '2') {
        return false;
    }
    for (size_t i = 0; i < COUNTS; i++) {
        counts[i] = read_big_endian(header + HEADER_BYTES - 4 * (COUNTS - i), 4);
    }
    *offset += HEADER_BYTES + counts[TIMES] * (time_bytes + 1) + counts[TYPES] * TYPE_BYTES +
               counts[ABBREVIATION_BYTES] + counts[STANDARD_FLAGS] + counts[UTC_FLAGS];
    /* The zones in "right/" count leap seconds, which Unix time does not. */
    if (*offset >= zone->file.len || counts[LEAP_SECONDS] != 0 || counts[TYPES] == 0) {
        return false;
    }
    zone->time_count = counts[TIMES];
    zone->type_count = counts[TYPES];
    zone->abbreviation_bytes = counts[ABBREVIATION_BYTES];
    zone->times = header + HEADER_BYTES;
    zone->type_indexes = zone->times + zone->time_count * time_bytes;
    zone->types = zone->type_indexes + zone->time_count;
    zone->abbreviations = zone->types + zone->type_count * TYPE_BYTES;
    return true;
}

static bool parse_file(struct zone *zone)
{
    uint64_t offset = 0;
    if (zone->file.len == 0 || !parse_block(zone, 4, &offset) || !parse_block(zone, 8, &offset)) {
        return false;
    }
    for (size_t i = 0; i < zone->time_count; i++) {
        if (zone->type_indexes[i] >= zone->type_count) {
            return false;
        }
    }
    for (size_t i = 0; i < zone->type_count; i++) {
        if (zone->types[i * TYPE_BYTES + 5] >= zone->abbreviation_bytes) {
            return false;
        }
    }
    return parse_rule(zone->file.data + offset, zone);
}

/* Every part of an IANA name begins with a capital letter. That excludes "..", "localtime" and "posixrules". */
static bool is_zone_name(const char *name)
{
    const size_t len = strlen(name);
    for (size_t i = 0; i < len; i++) {
        const unsigned char c = (unsigned char)name[i];
        if (i == 0 || name[i - 1] == '/' ? !isupper(c) : !isalnum(c) && strchr("/_+-", c) == NULL) {
            return false;
        }
    }
    return len > 0 && len <= TIMEZONE_NAME_BYTES_MAX;
}

static bool read_zone(const char *name, struct zone *zone)
{
    if (!is_zone_name(name)) {
        return false;
    }
    char *path = xasprintf(ZONE_DIRECTORY "/%s", name);
    const int status = file_read(path, ZONE_FILE_BYTES_MAX, &zone->file, ERROR_IGNORED);
    free(path);
    return status == STATUS_OK && parse_file(zone);
}

int timezone_load(const char *name, struct zone **out, struct error *err)
{
    struct zone *zone = xcalloc(1, sizeof *zone);
    *out = NULL;
    if (str_eq(name, "host")) {
        zone->host = true;
    } else if (str_eq(name, "UTC")) {
        zone->has_rule = true;
        zone->standard = (struct zone_offset){.abbreviation = "UTC"};
    } else if (!read_zone(name, zone)) {
        timezone_free(zone);
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Unknown time zone \"%.64s\": use \"host\" or an IANA name from " ZONE_DIRECTORY
                         ", such as \"Europe/Berlin\"",
                         name);
    }
    *out = zone;
    return STATUS_OK;
}

void timezone_free(struct zone *zone)
{
    if (zone != NULL) {
        buf_free(&zone->file);
        free(zone);
    }
}

int timezone_check(const char *name, struct error *err)
{
    struct zone *zone = NULL;
    const int status = timezone_load(name, &zone, err);
    timezone_free(zone);
    return status;
}

static struct zone_offset host_offset(int64_t unix_s)
{
    struct zone_offset out = {.abbreviation = "UTC"};
    const time_t seconds = (time_t)unix_s;
    struct tm local;
    tzset(); /* notices a changed /etc/localtime */
    if (localtime_r(&seconds, &local) != NULL) {
        out.east_s = local.tm_gmtoff;
        snprintf(out.abbreviation, sizeof out.abbreviation, "%s", local.tm_zone);
    }
    return out;
}

struct zone_offset timezone_offset(const struct zone *zone, int64_t unix_s)
{
    if (zone == NULL) {
        return (struct zone_offset){.abbreviation = "UTC"};
    }
    if (zone->host) {
        return host_offset(unix_s);
    }
    size_t past = 0, high = zone->time_count; /* transitions up to this time */
    while (past < high) {
        const size_t middle = past + (high - past) / 2;
        if ((int64_t)read_big_endian(zone->times + middle * 8, 8) <= unix_s) {
            past = middle + 1;
        } else {
            high = middle;
        }
    }
    if (past == zone->time_count && zone->has_rule) {
        return rule_offset(zone, unix_s);
    }
    const uint8_t *type = zone->types + (size_t)(past > 0 ? zone->type_indexes[past - 1] : 0) * TYPE_BYTES;
    struct zone_offset out = {.east_s = (int32_t)read_big_endian(type, 4)};
    snprintf(out.abbreviation, sizeof out.abbreviation, "%.*s", (int)(zone->abbreviation_bytes - type[5]),
             (const char *)zone->abbreviations + type[5]);
    return out;
}
