/* See restic_faults.h. */
#include "restic_faults.h"

#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { UNKNOWN_PAUSE_S_MAX = 12 }; /* restic's fifth or sixth pause is longer */

#define FINAL ") failed: "
#define REPEATED ") returned error, retrying after "

/* Reads the whole seconds of a duration such as "552.3ms", "1.5s" or "1m3.2s". */
static int64_t parse_pause_s(const char *text)
{
    char *unit = NULL;
    const int64_t number = strtoll(text, &unit, 10);
    unit += strspn(unit, ".0123456789");
    if (*unit == 's') {
        return number;
    }
    return *unit == 'm' && unit[1] != 's' ? number * 60 + strtoll(unit + 1, NULL, 10) : 0;
}

static const char *verb_of(const char *line)
{
    static const char *const verbs[][2] = {
        {"Load(<", "read"}, {"Save(<", "write"}, {"Stat(<", "find"}, {"Remove(<", "delete"}, {"List(", "list"}};
    for (size_t i = 0; i < countof(verbs); i++) {
        if (str_prefix(line, verbs[i][0])) {
            return verbs[i][1];
        }
    }
    return NULL;
}

/* Examples: "Load(<data/0123456789>, 9, 0) failed: CAUSE" and
 * "List(data) returned error, retrying after 1s: CAUSE". */
bool restic_fault_parse(const char *line, struct restic_fault *out)
{
    const char *verb = verb_of(line), *end = strchr(line, ')');
    if (verb == NULL || end == NULL || (!str_prefix(end, FINAL) && !str_prefix(end, REPEATED))) {
        return false;
    }
    const char *file = strchr(line, '(') + 1, *colon = strstr(end, ": "), *cause = colon != NULL ? colon + 2 : "";
    file += *file == '<';
    *out = (struct restic_fault){
        .is_of_lock = str_prefix(file, "lock"), .is_list = str_eq(verb, "list"), .is_final = str_prefix(end, FINAL)};
    out->pause_s = out->is_final ? 0 : parse_pause_s(end + strlen(REPEATED));
    snprintf(out->action, sizeof out->action, "%s %.*s", verb, (int)strcspn(file, ">)"), file);
    snprintf(out->cause, sizeof out->cause, "%.*s", (int)strcspn(cause, "\n"), cause);
    if (str_prefix(out->action, "read data/")) {
        snprintf(out->pack, sizeof out->pack, "%.*s", (int)strcspn(file, ">)") - (int)strlen("data/"),
                 file + strlen("data/"));
    }
    return true;
}

static bool has_any(const char *cause, const char *const *parts)
{
    while (*parts != NULL && strcasestr(cause, *parts) == NULL) {
        parts++;
    }
    return *parts != NULL;
}

bool restic_cause_is_lack_of_space(const char *cause)
{
    static const char *const parts[] = {"no space left",
                                        "quota exceeded",
                                        "QuotaExceeded",
                                        "minimum free drive",
                                        "insufficient storage",
                                        "cap exceeded",
                                        NULL};
    return has_any(cause, parts);
}

/* The texts of Go's network errors, and those with which S3 servers and proxies ask for patience. */
static bool is_outage(const char *cause)
{
    static const char *const parts[] = {"dial tcp",       "connection",
                                        "timeout",        "timed out",
                                        "deadline",       "EOF",
                                        "broken pipe",    "unreachable",
                                        "host is down",   "unavailable",
                                        "try again",      "request rate",
                                        "slow down",      "SlowDown",
                                        "too many req",   "bad gateway",
                                        "internal error", "internal server",
                                        "InternalError",  "http2",
                                        "stream error",   "unable to handle",
                                        "retry",          "busy",
                                        "temporar",       "overload",
                                        "throttl",        NULL};
    return has_any(cause, parts);
}

static bool needs_administrator(const char *cause)
{
    static const char *const parts[] = {
        "read-only",         "denied",          "not permitted",    "not allowed",    "forbidden",  "disabled",
        "not supported",     "not implemented", "not a directory",  "is a directory", "too large",  "name too long",
        "invalid argument",  "stale",           "is not connected", "needs cleaning", "access key", "signature",
        "token has expired", "does not exist",  "storage class",    "x509:",          NULL};
    return has_any(cause, parts) || restic_cause_is_lack_of_space(cause);
}

bool restic_fault_is_lasting(const struct restic_fault *fault)
{
    /* A URL may have any word, such as in the name of a project. Go puts it in quotes before the cause. */
    const char *quote = strstr(fault->cause, "\": "), *cause = quote != NULL ? quote : fault->cause;
    return needs_administrator(cause) || (!is_outage(cause) && fault->pause_s > UNKNOWN_PAUSE_S_MAX);
}
