/* See spelling.h. */
#include "spelling.h"

#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "server/model/device_rules.h"
#include "server_keys.h"
#include <inttypes.h>
#include <stdckdint.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define DIGITS "0123456789"

enum { DIGITS_MAX = 9, USABLE_BYTES_MIN = 1000000, DAY_S = 86400 };

/* ---- sizes ---- */

const char *spelling_size(const char *text, struct arena *arena)
{
    static const char *const prefixes[][7] = {{"", "k", "M", "G", "T", "P", "E"},
                                              {"", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"}};
    const size_t whole = strspn(text, DIGITS), decimals = text[whole] == '.' ? strspn(text + whole + 1, DIGITS) : 0;
    const char *end = text + whole + (decimals > 0 ? decimals + 1 : 0), *unit = end + strspn(end, " ");
    const size_t prefix = strcspn(unit, "Bb");
    int64_t factor = 0;
    if (whole == 0 || whole > DIGITS_MAX || decimals > DIGITS_MAX || unit == text + whole ||
        (!str_eq(unit + prefix, "B") && !str_eq(unit + prefix, "bit")) || strspn(unit, DIGITS) > 0 ||
        size_parse(arena_printf(arena, "1%.*sB", (int)prefix, unit), &factor) != 0 || (factor == 1 && decimals > 0)) {
        return text;
    }
    if (decimals == 0) {
        return arena_printf(arena, "%.*s%s", (int)whole, text, unit);
    }
    int64_t scale = 1, amount = 0;
    for (size_t i = 0; i < decimals; i++) {
        scale *= 10;
    }
    /* The fraction is rounded up, because 0 often means "unlimited". */
    const int64_t fraction = strtoll(text + whole + 1, NULL, 10);
    const int64_t part = factor / scale * fraction + (factor % scale * fraction + scale - 1) / scale;
    if (ckd_mul(&amount, strtoll(text, NULL, 10), factor) || ckd_add(&amount, amount, part)) {
        return text;
    }
    const bool binary = unit[1] == 'i';
    const int64_t step = binary ? 1024 : 1000;
    size_t power = 0;
    for (; amount > 0 && amount % step == 0; amount /= step) {
        power++;
    }
    covey_assert(power < sizeof *prefixes / sizeof **prefixes);
    return arena_printf(arena, "%" PRId64 "%s%s", amount, prefixes[binary][power], unit + prefix);
}

int spelling_check_size(const char *value, const char *stored, const char *unit, struct error *err)
{
    int64_t bytes = 0;
    if (str_eq(value, stored) || size_parse(value, &bytes) != 0 || bytes == 0 || bytes >= USABLE_BYTES_MIN) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "must be at least 1MB, but is %" PRId64 " bytes", bytes);
    return value[strspn(value, DIGITS)] == '\0' ? error_hint(err, "did you mean %s%s?", value, unit) : (int)err->code;
}

/* A number without a unit counts bytes or bits. Below the minimum, it was meant in a larger unit. Whoever wants such
 * an amount can still write it with its unit. */
static const struct {
    const char *device; /* the type of device that has the options; NULL for configuration keys */
    const char *names;
    const char *minimum;
    const char *likely_units;
} minimums[] = {
    {NULL, "size volume.size limits.disk images.max_unpacked_size", "1MB", "GiB"},
    {NULL, "limits.memory lvm.thinpool_metadata_size", "1MB", "MiB"},
    {NULL, "audit.max_size", "1MiB", "MiB"},
    {NULL, "limits.hugepages.64KB limits.hugepages.1MB limits.hugepages.2MB", "64KiB", "MiB"},
    {NULL, "limits.hugepages.1GB", "1MB", "GiB"},
    {NULL, "volume.lvm.stripes.size", "4KiB", "KiB"},
    {NULL, "bandwidth_limit", "100kB", "MB Mbit"},
    {"disk", "size", "64KiB", "MiB"},
    {"disk", "limits.read limits.write limits.max", "16KiB", "MB iops"},
    {"nic", "limits.ingress limits.egress limits.max", "16kbit", "Mbit"},
};

int spelling_check_unit(const char *device, const char *name, const char *value, struct error *err)
{
    int64_t amount = 0, minimum = 0;
    if (str_empty(value) || parse_i64(value, 1, INT64_MAX, &amount) != 0) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < countof(minimums); i++) {
        if (!str_eq(minimums[i].device, device) || !words_contain(minimums[i].names, name)) {
            continue;
        }
        const bool counts_bits = rate_parse(minimums[i].minimum, &minimum) == 0;
        if ((!counts_bits && size_parse(minimums[i].minimum, &minimum) != 0) || amount >= minimum) {
            return STATUS_OK;
        }
        struct buf likely = {0};
        char unit[WORD_BYTES_MAX];
        for (const char *units = minimums[i].likely_units; words_next(&units, unit);) {
            buf_printf(&likely, "%s%" PRId64 "%s", likely.len > 0 ? " or " : "", amount, unit);
        }
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s: must be at least %s, but is %" PRId64 " %s", name,
                  minimums[i].minimum, amount, counts_bits ? "bits" : "bytes");
        error_hint(err, "did you mean %s?", likely.data);
        buf_free(&likely);
        return device == NULL ? error_field(err, "config.%s", name) : error_field(err, "devices");
    }
    return STATUS_OK;
}

/* ---- durations ---- */

/* "m" and "M" are absent, because keys disagree about them. */
static const struct {
    const char *names;
    char in_expiry;
    int64_t seconds;
    const char *in_description;
} time_units[] = {{"y", 'y', INT64_C(365) * DAY_S}, {"mo", 'm', INT64_C(30) * DAY_S}, {"w", 'w', INT64_C(7) * DAY_S},
                  {"d", 'd', DAY_S, "Days "},       {"h H", 'H', 3600, "Hours "},     {"min", 'M', 60, "Minutes "},
                  {"s S", 'S', 1, "Seconds "}};
enum { TIME_UNITS = countof(time_units) };

struct typed_duration {
    bool has[TIME_UNITS];
    int64_t amounts[TIME_UNITS];
    int64_t seconds;
};

/* `m_means` is the unit that "m" stands for. "m" itself refuses it. */
static bool read_duration(const char *text, const char *m_means, struct typed_duration *out)
{
    *out = (struct typed_duration){0};
    do {
        const size_t digits = strspn(text, DIGITS);
        const char *name = text + digits + strspn(text + digits, " ");
        const size_t length = strcspn(name, DIGITS " ");
        char word[WORD_BYTES_MAX] = "";
        if (digits == 0 || digits > DIGITS_MAX || length >= sizeof word) {
            return false;
        }
        memcpy(word, name, length);
        size_t unit = 0;
        while (unit < TIME_UNITS && !words_contain(time_units[unit].names, str_eq(word, "m") ? m_means : word)) {
            unit++;
        }
        if (unit == TIME_UNITS || out->has[unit]) {
            return false;
        }
        out->has[unit] = true;
        out->amounts[unit] = strtoll(text, NULL, 10);
        out->seconds += out->amounts[unit] * time_units[unit].seconds;
        text = name + length + strspn(name + length, " ");
    } while (*text != '\0');
    return true;
}

/* Only expiry keys count in months, and those are no numbers of seconds. */
int spelling_seconds(const char *text, int64_t min, int64_t max, int64_t *seconds)
{
    struct typed_duration duration;
    if (!read_duration(text, "min", &duration) || duration.seconds < min || duration.seconds > max) {
        return parse_i64(text, min, max, seconds);
    }
    *seconds = duration.seconds;
    return 0;
}

static const char *spell_duration(const struct config_key *key, const char *text, struct arena *arena)
{
    struct typed_duration duration;
    if (!read_duration(text, "m", &duration)) {
        return text;
    }
    if (key->type->kind == VALUE_STRING) {
        return arena_printf(arena, "%" PRId64 "s", duration.seconds);
    }
    const char *expiry = "";
    for (size_t i = 0; i < TIME_UNITS; i++) {
        if (key->type->kind == VALUE_INTEGER && time_units[i].in_description != NULL &&
            str_prefix(key->description, time_units[i].in_description) &&
            duration.seconds % time_units[i].seconds == 0) {
            return arena_printf(arena, "%" PRId64, duration.seconds / time_units[i].seconds);
        }
        if (duration.has[i]) {
            expiry = arena_printf(arena, "%s %" PRId64 "%c", expiry, duration.amounts[i], time_units[i].in_expiry);
        }
    }
    return key->type->kind == VALUE_EXPIRY ? expiry + 1 : text;
}

/* ---- keys ---- */

const char *spelling_trim(const char *text, struct arena *arena)
{
    text = str_skip_bom(text);
    size_t length = strlen(text);
    while (length > 0 && strchr(" \t\r\n", text[length - 1]) != NULL) {
        length--;
    }
    return text[length] == '\0' ? text : arena_strndup(arena, text, length);
}

bool spelling_is_secret(const char *name)
{
    const struct config_key *key = key_find(&server_keys, NULL, name);
    return key != NULL && key->type->kind == VALUE_STRING && key_is_secret(key, NULL) && !key->hashed;
}

static bool is_valid(const struct key_table *table, const char *name, const char *value)
{
    const struct config_key *key = NULL;
    return key_validate(table, NULL, name, value, &key, ERROR_IGNORED) == KEY_VALID;
}

const char *spelling_normalize(const struct key_table *table, const char *name, const char *value, struct arena *arena)
{
    if (table == &server_keys && !str_prefix(name, "user.") && str_prefix(str_skip_bom(value), "-----BEGIN ")) {
        return str_skip_bom(value); /* only some parsers of PEM skip it */
    }
    const char *trimmed = spelling_trim(value, arena);
    const bool is_schedule = strstr(name, ".schedule") != NULL || strstr(name, "_schedule") != NULL;
    const bool is_named_schedule = is_schedule && *trimmed >= 'a' && *trimmed <= 'z';
    if (*trimmed == '\0' || (trimmed == value && !is_named_schedule && strspn(value, DIGITS) == 0)) {
        return value;
    }
    if (table == &server_keys && spelling_is_secret(name)) {
        return trimmed;
    }
    if (table == &instance_keys && str_prefix(name, "snapshots.expiry")) {
        table = &volume_keys; /* the instances' row leaves the same validation to the service */
    }
    const struct config_key *key = key_find(table, NULL, name);
    if (key == NULL || key->type->kind == VALUE_LINES || key->type->kind == VALUE_ADDRESS) {
        return value;
    }
    const char *spelled = is_named_schedule ? arena_printf(arena, "@%s", trimmed)
                                            : spell_duration(key, spelling_size(trimmed, arena), arena);
    if (str_eq(spelled, value) || is_valid(table, name, value)) {
        return value;
    }
    if (is_valid(table, name, trimmed)) {
        return trimmed;
    }
    /* A key that accepts any unit holds a name, in which "5 min" must not become "300s". */
    return is_valid(table, name, spelled) && !is_valid(table, name, "1x") ? spelled : value;
}
