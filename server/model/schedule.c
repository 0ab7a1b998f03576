/* A schedule is a list, separated by ", ", of names and cron expressions: "<minute> <hour> <day of month> <month> <day
 * of week>". Each field is "*", or has numbers, ranges and steps ("1-5", "0-59/15", "0,30"). */
#include "schedule.h"

#include "proto/core/core.h"
#include "server/model/keys/key_table.h"
#include "server/model/keys/spelling.h"
#include "timezone.h"
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

enum { FIELDS = 5, MINUTES_OF_HOUR = 60, HOURS_OF_DAY = 24, TEXT_BYTES_MAX = 255 };
enum { CLOCK_CHANGE_MINUTES_MAX = 180 }; /* a larger jump is a change of zone or date, not daylight saving time */
enum { MINUTE, HOUR, DAY, MONTH, WEEKDAY };

static const struct {
    const char *what;
    int first, last;
} fields[FIELDS] = {
    {"minute", 0, 59}, {"hour", 0, 23}, {"day of month", 1, 31}, {"month", 1, 12}, {"day of week", 0, 7}};

/* %M and %H stand for a minute and an hour that depend on the object. */
static const struct {
    const char *name, *schedule;
} names[] = {
    {"@hourly", "%M * * * *"},   {"@daily", "%M %H * * *"},    {"@midnight", "0 0 * * *"}, {"@weekly", "%M %H * * 0"},
    {"@monthly", "%M %H 1 * *"}, {"@annually", "%M %H 1 1 *"}, {"@yearly", "%M %H 1 1 *"}, {"@never", NULL},
    {"@startup", NULL}};

static const char *const months[] = {"jan", "feb", "mar", "apr", "may", "jun",
                                     "jul", "aug", "sep", "oct", "nov", "dec"};
static const char *const weekdays[] = {"sun", "mon", "tue", "wed", "thu", "fri", "sat"};

static bool read_number(const char **at, int field, int *out)
{
    const char *const *words = field == MONTH ? months : field == WEEKDAY ? weekdays : NULL;
    int count = field == MONTH ? 12 : 7;
    for (int i = 0; words != NULL && i < count; i++) {
        if (strncasecmp(*at, words[i], 3) == 0) {
            *out = i + fields[field].first;
            *at += 3;
            return true;
        }
    }
    char *end = NULL;
    if (**at < '0' || **at > '9') {
        return false;
    }
    long number = strtol(*at, &end, 10);
    bool fits = number >= fields[field].first && number <= fields[field].last;
    *out = (int)number;
    *at = end;
    return fits;
}

/* Reads "*" (or "?"), "5" or "5-9". A single number before a step means the range from that number to the end. */
static bool read_range(const char **at, int field, int *from, int *to)
{
    if (**at == '*' || **at == '?') {
        ++*at;
        return true;
    }
    if (!read_number(at, field, from)) {
        return false;
    }
    if (**at != '-') {
        *to = **at == '/' ? *to : *from;
        return true;
    }
    ++*at;
    return read_number(at, field, to) && *to >= *from;
}

/* Reads one field. *set gets a bit for each value that the field names. */
static bool read_field(const char *text, size_t len, int field, uint64_t *set)
{
    char copy[TEXT_BYTES_MAX + 1];
    snprintf(copy, sizeof copy, "%.*s", (int)len, text);
    *set = 0;
    for (const char *at = copy;; at++) {
        int from = fields[field].first, to = fields[field].last, step = 1;
        if (!read_range(&at, field, &from, &to)) {
            return false;
        }
        if (*at == '/') {
            char *end = NULL;
            const long given = strtol(at + 1, &end, 10);
            if (end == at + 1 || given < 1) {
                return false;
            }
            step = given < MINUTES_OF_HOUR ? (int)given : MINUTES_OF_HOUR; /* all larger steps leave the range too */
            at = end;
        }
        for (int i = from; i <= to; i += step) {
            *set |= UINT64_C(1) << (field == WEEKDAY ? i % 7 : i);
        }
        if (*at != ',') {
            return *at == '\0';
        }
    }
}

/* Reads five fields. An error names the invalid one. */
static int read_cron(const char *text, uint64_t sets[FIELDS], bool *any_day, struct error *err)
{
    const char *at = text;
    any_day[0] = any_day[1] = false;
    for (int i = 0; i < FIELDS; i++) {
        at += strspn(at, " ");
        size_t len = strcspn(at, " ");
        if (len == 0 || len > TEXT_BYTES_MAX || !read_field(at, len, i, &sets[i])) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Schedule \"%.100s\": no %s in \"%.*s\"; use a name such as @daily, or five cron fields "
                             "such as \"*/5 * * * *\"",
                             text, fields[i].what, (int)(len < 40 ? len : 40), at);
        }
        if (i == DAY || i == WEEKDAY) {
            any_day[i == WEEKDAY] = *at == '*' || *at == '?';
        }
        at += len;
    }
    at += strspn(at, " ");
    return *at == '\0' ? STATUS_OK
                       : error_set(err, STATUS_INVALID_ARGUMENT, "Schedule \"%.100s\" has more than five fields", text);
}

/* Copies the next item of a list: a name, or five fields, within which no space follows a comma. */
static bool next_part(const char **at, char out[TEXT_BYTES_MAX + 1])
{
    const char *from = *at + strspn(*at, ", ");
    size_t len = strcspn(from, ",");
    if (*from == '@') {
        len = strcspn(from, ", ");
    }
    while (*from != '@' && from[len] == ',' && from[len + 1] != ' ' && from[len + 1] != '@') {
        len += 1 + strcspn(from + len + 1, ",");
    }
    *at = from + len;
    len = len < TEXT_BYTES_MAX ? len : TEXT_BYTES_MAX;
    memcpy(out, from, len);
    out[len] = '\0';
    return len > 0;
}

/* Returns -1 for an unknown name. */
static int name_index(const char *name)
{
    for (size_t i = 0; i < countof(names); i++) {
        if (strcasecmp(names[i].name, name) == 0) {
            return (int)i;
        }
    }
    return -1;
}

int schedule_check(const char *schedule, struct error *err)
{
    uint64_t sets[FIELDS];
    bool any_day[2];
    char part[TEXT_BYTES_MAX + 1];
    const char *at = schedule;
    bool more = next_part(&at, part);
    if (!more) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Schedule \"%.100s\" is empty", schedule);
    }
    for (; more; more = next_part(&at, part)) {
        if (part[0] != '@' && read_cron(part, sets, any_day, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (part[0] == '@' && name_index(part) < 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Schedule \"%.100s\": unknown name; use one of @hourly, @daily, @midnight, @weekly, "
                             "@monthly, @yearly, @startup and @never",
                             schedule);
        }
    }
    return STATUS_OK;
}

bool schedule_at_start(const char *schedule)
{
    char part[TEXT_BYTES_MAX + 1];
    bool wanted = false;
    for (const char *at = schedule; !wanted && next_part(&at, part);) {
        wanted = strcasecmp(part, "@startup") == 0;
    }
    return wanted;
}

static bool has_a_date(const char *cron)
{
    static const int longest[] = {0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    uint64_t sets[FIELDS] = {0};
    bool any_day[2];
    if (read_cron(cron, sets, any_day, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    bool found = !any_day[0] && !any_day[1]; /* then the day of the week suffices */
    for (int month = fields[MONTH].first; month <= fields[MONTH].last; month++) {
        const uint64_t days = (UINT64_C(2) << longest[month]) - 1;
        found = found || ((sets[MONTH] >> month & 1) != 0 && (sets[DAY] & days) != 0);
    }
    return found;
}

bool schedule_never_due(const char *schedule)
{
    char part[TEXT_BYTES_MAX + 1];
    bool never = schedule_check(schedule, ERROR_IGNORED) == STATUS_OK;
    for (const char *at = schedule; never && next_part(&at, part);) {
        const int name = name_index(part);
        never = name >= 0 ? names[name].schedule == NULL : !has_a_date(part);
    }
    return never;
}

static bool is_schedule_key(const char *key)
{
    static const struct key_table *const tables[] = {&instance_keys, &volume_keys, &server_keys, NULL};
    if (strstr(key, "schedule") == NULL) { /* every key of every write comes here */
        return false;
    }
    const char *name = str_prefix(key, "volume.") ? key + strlen("volume.") : key; /* a pool's default */
    for (size_t i = 0; tables[i] != NULL; i++) {
        const struct config_key *row = key_find(tables[i], NULL, name);
        if (row != NULL && str_eq(strstr(row->name, "schedule"), "schedule")) {
            return true;
        }
    }
    return false;
}

const char *schedule_warning(const char *key, const char *value, struct arena *arena)
{
    if (str_empty(value) || !is_schedule_key(key) || schedule_check(value, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    char part[TEXT_BYTES_MAX + 1];
    for (const char *at = value; next_part(&at, part);) {
        if (part[0] != '@' && !has_a_date(part)) {
            return arena_printf(arena, "The expression \"%s\" in %s never fires, because no such date exists.", part,
                                key);
        }
    }
    return NULL;
}

static bool is_due_day(const uint64_t sets[FIELDS], const bool any_day[2], const struct tm *day)
{
    const bool date = (sets[DAY] >> day->tm_mday & 1) != 0, weekday = (sets[WEEKDAY] >> day->tm_wday & 1) != 0;
    /* as in cron, if both days are given, either one matches */
    return (sets[MONTH] >> (day->tm_mon + 1) & 1) != 0 &&
           (any_day[0] || any_day[1] ? date && weekday : date || weekday);
}

static bool is_due(const char *cron, const struct tm *now)
{
    uint64_t sets[FIELDS] = {0};
    bool any_day[2];
    return read_cron(cron, sets, any_day, ERROR_IGNORED) == STATUS_OK && (sets[MINUTE] >> now->tm_min & 1) != 0 &&
           (sets[HOUR] >> now->tm_hour & 1) != 0 && is_due_day(sets, any_day, now);
}

/* Writes the five fields that a name stands for. */
static void expand_name(const char *cron, uint64_t who, char out[TEXT_BYTES_MAX + 1])
{
    char hour[8];
    snprintf(hour, sizeof hour, "%d", (int)(who / MINUTES_OF_HOUR % HOURS_OF_DAY));
    const char *rest = strchr(cron, ' ') + 1;
    bool any_minute = str_prefix(cron, "%M"), any_hour = str_prefix(rest, "%H");
    snprintf(out, TEXT_BYTES_MAX + 1, "%d %s%s", any_minute ? (int)(who % MINUTES_OF_HOUR) : 0, any_hour ? hour : "",
             any_hour ? rest + 2 : rest);
}

enum { SAMPLE_FIRST_DAY = 19723, SAMPLE_DAYS = 5 * 366, DAY_S = 86400 }; /* 2024 to 2028, with two leap days */

/* `hours` has a bit for each minute of each hour of the sample. Sets those in which the expression is due. */
static void add_due_minutes(const char *cron, uint64_t *hours)
{
    uint64_t sets[FIELDS] = {0};
    bool any_day[2];
    if (read_cron(cron, sets, any_day, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    for (int i = 0; i < SAMPLE_DAYS; i++) {
        const time_t seconds = (time_t)(SAMPLE_FIRST_DAY + i) * DAY_S;
        struct tm day;
        if (gmtime_r(&seconds, &day) == NULL || !is_due_day(sets, any_day, &day)) {
            continue;
        }
        for (int hour = 0; hour < HOURS_OF_DAY; hour++) {
            hours[i * HOURS_OF_DAY + hour] |= (sets[HOUR] >> hour & 1) != 0 ? sets[MINUTE] : 0;
        }
    }
}

int64_t schedule_longest_gap_minutes(const char *schedule)
{
    const size_t count = (size_t)SAMPLE_DAYS * HOURS_OF_DAY;
    uint64_t *hours = xcalloc(count, sizeof *hours);
    char part[TEXT_BYTES_MAX + 1];
    for (const char *at = schedule; next_part(&at, part);) {
        const int name = name_index(part);
        if (name >= 0 && names[name].schedule != NULL) {
            expand_name(names[name].schedule, 0, part);
        }
        add_due_minutes(part, hours);
    }
    int64_t previous = -1, longest = 0;
    for (size_t hour = 0; hour < count; hour++) {
        for (uint64_t bits = hours[hour]; bits != 0; bits &= bits - 1) {
            const int64_t minute = (int64_t)hour * MINUTES_OF_HOUR + __builtin_ctzll(bits);
            longest = previous >= 0 && minute - previous > longest ? minute - previous : longest;
            previous = minute;
        }
    }
    free(hours);
    return longest > 0 ? longest : INT64_MAX;
}

/* Whether the expression names times of day, rather than an interval: neither minute nor hour begins with "*". */
static bool has_fixed_time(const char *cron)
{
    const char *hour = cron + strcspn(cron, " ");
    return strspn(cron, "*?") == 0 && strspn(hour + strspn(hour, " "), "*?") == 0;
}

/* What the wall clock shows in one minute. */
struct wall_minute {
    int64_t minute;  /* since 1970, in local time */
    int64_t skipped; /* minutes before it that the clock has just jumped over */
    bool repeated;   /* the clock was set back and showed this minute before */
};

static int64_t offset_minutes(const struct zone *zone, int64_t unix_minute)
{
    return timezone_offset(zone, unix_minute * 60).east_s / 60;
}

static struct wall_minute read_wall_clock(const struct zone *zone, int64_t unix_minute)
{
    const int64_t offset = offset_minutes(zone, unix_minute);
    const int64_t forward = offset - offset_minutes(zone, unix_minute - 1);
    const int64_t back = offset_minutes(zone, unix_minute - CLOCK_CHANGE_MINUTES_MAX) - offset;
    return (struct wall_minute){.minute = unix_minute + offset,
                                .skipped = forward > 0 && forward <= CLOCK_CHANGE_MINUTES_MAX ? forward : 0,
                                .repeated = back > 0 && offset_minutes(zone, unix_minute - back) == offset + back};
}

static bool is_due_at(const char *cron, const struct wall_minute *wall)
{
    const bool fixed = has_fixed_time(cron);
    if (fixed && wall->repeated) {
        return false;
    }
    for (int64_t minute = wall->minute - (fixed ? wall->skipped : 0); minute <= wall->minute; minute++) {
        const time_t seconds = (time_t)(minute * 60);
        struct tm now;
        if (gmtime_r(&seconds, &now) != NULL && is_due(cron, &now)) {
            return true;
        }
    }
    return false;
}

bool schedule_due_in(const struct zone *zone, const char *schedule, int64_t unix_minute, uint64_t who)
{
    const struct wall_minute wall = read_wall_clock(zone, unix_minute);
    char part[TEXT_BYTES_MAX + 1];
    for (const char *at = schedule; next_part(&at, part);) {
        const int name = name_index(part);
        if (name >= 0 && names[name].schedule != NULL) {
            expand_name(names[name].schedule, who, part);
        }
        if (part[0] != '@' && is_due_at(part, &wall)) {
            return true;
        }
    }
    return false;
}

int schedule_check_backups(const char *schedule, struct error *err)
{
    if (schedule_check(schedule, err) != STATUS_OK) {
        return (int)err->code;
    }
    return schedule_at_start(schedule)
               ? error_set(err, STATUS_INVALID_ARGUMENT, "\"@startup\" is not supported for backups")
               : STATUS_OK;
}

#define WITHIN "@within"

int64_t schedule_within_s(const char *schedule)
{
    int64_t seconds = 0;
    return schedule != NULL && str_prefix(schedule, WITHIN " ") &&
                   spelling_seconds(schedule + strlen(WITHIN " "), SCHEDULE_WITHIN_S_MIN, SCHEDULE_WITHIN_S_MAX,
                                    &seconds) == 0
               ? seconds
               : 0;
}

int schedule_check_replicas(const char *schedule, struct error *err)
{
    if (strstr(schedule, WITHIN) != NULL) {
        return schedule_within_s(schedule) > 0
                   ? STATUS_OK
                   : error_set(err, STATUS_INVALID_ARGUMENT,
                               "Schedule \"%.100s\": " WITHIN " takes one duration from 5s to 24h, and nothing else",
                               schedule);
    }
    if (schedule_check(schedule, err) != STATUS_OK) {
        return (int)err->code;
    }
    return schedule_at_start(schedule)
               ? error_set(err, STATUS_INVALID_ARGUMENT, "\"@startup\" is not supported for replicas")
               : STATUS_OK;
}
