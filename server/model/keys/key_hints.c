/* See key_hints.h. */
#include "key_hints.h"

#include "peer_keys.h"
#include "proto/core/hint.h"
#include <ctype.h>
#include <inttypes.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { AMOUNT_DIGITS_MAX = 12, AMOUNT_BYTES_MAX = 32 };

#define ROOT_SIZE_ADVICE                                                                                               \
    "the size is an option of the root disk: launch with -d root,size=SIZE, or use "                                   \
    "\"covey config device override INSTANCE root size=SIZE\""

/* ---- names ---- */

static bool is_offered(const struct config_key *key, const char *variant)
{
    return key->effect != KEY_REFUSED && key_has_variant(key, variant);
}

/* The key that `name` would be if it were meant as this row: "user.*" gives "user.role" for "usr.role". */
static char *spell_as(const struct config_key *key, const char *name)
{
    const char *star = strchr(key->name, '*');
    if (star == NULL) {
        return xstrdup(key->name);
    }
    for (const char *c = key->name; c < star; c++) {
        if (*c == '.') {
            name += strcspn(name, ".");
            name += *name == '.';
        }
    }
    const size_t length = star[1] == '\0' ? strlen(name) : strcspn(name, ".");
    return xasprintf("%.*s%.*s%s", (int)(star - key->name), key->name, (int)length, name, star + 1);
}

/* The caller frees the result. NULL if no key is similar. */
static char *find_similar(const struct key_table *table, const char *variant, const char *name)
{
    char *found = NULL;
    size_t best = HINT_DISTANCE_MAX + 1;
    for (size_t i = 0; i < table->count; i++) {
        char *spelled = spell_as(&table->keys[i], name);
        const size_t distance = edit_distance(name, spelled);
        if (distance > 0 && distance < best && 2 * distance < strlen(name) && is_offered(&table->keys[i], variant) &&
            key_find(table, variant, spelled) != NULL) {
            free(found);
            found = spelled;
            best = distance;
        } else {
            free(spelled);
        }
    }
    return found;
}

/* Finds the key that has `name` as its end, as "limits.memory" has "memory". */
static const char *find_with_prefix(const struct key_table *table, const char *variant, const char *name)
{
    const char *found = NULL;
    for (size_t i = 0; i < table->count; i++) {
        const char *dot = strchr(table->keys[i].name, '.');
        if (dot != NULL && str_eq(dot + 1, name) && is_offered(&table->keys[i], variant)) {
            if (found != NULL) {
                return NULL;
            }
            found = table->keys[i].name;
        }
    }
    return found;
}

/* Keys that users of other programs expect. peer_keys.c has those of LXD and Incus. */
static const char *find_advice(const struct key_table *table, const char *name)
{
    static const struct {
        const char *neighbor; /* identifies the table, which not every program has */
        const char *name, *advice;
    } absent[] = {
        {"security.csm", "security.protection.start",
         "covey has no such lock; boot.autostart=false prevents automatic starts"},
        {"security.csm", "cpus", "use limits.cpu"},
        {"security.csm", "cores", "use limits.cpu"},
        {"security.csm", "cpulimit", "use limits.cpu.allowance"},
        {"security.csm", "mem", "use limits.memory"},
        {"security.csm", "ram", "use limits.memory"},
        {"security.csm", "swap", "use limits.memory.swap"},
        {"security.csm", "onboot", "use boot.autostart"},
        {"security.csm", "tags", "use user.tags"},
        {"security.csm", "restart", "use boot.autorestart"},
        {"security.csm", "unprivileged", "containers are unprivileged unless security.privileged is set"},
        {"security.csm", "limits.disk", ROOT_SIZE_ADVICE},
        {"security.csm", "disk", ROOT_SIZE_ADVICE},
        {"security.csm", "size", ROOT_SIZE_ADVICE},
        {"security.csm", "rootfs", ROOT_SIZE_ADVICE},
    };
    for (size_t i = 0; i < countof(absent); i++) {
        if (str_eq(absent[i].name, name) && key_find(table, NULL, absent[i].neighbor) != NULL) {
            return absent[i].advice;
        }
    }
    return NULL;
}

int key_hint_spelling(const struct key_table *table, const char *variant, const char *name, const char *elsewhere,
                      struct error *err)
{
    if (peer_key_refuse(table, variant, name, err)) {
        return (int)err->code;
    }
    const struct config_key *other = key_find(table, NULL, name);
    const char *advice = find_advice(table, name);
    err->cause = CAUSE_UNKNOWN_KEY;
    if (advice != NULL) {
        return error_hint(err, "%s", advice);
    }
    if (other != NULL && !key_has_variant(other, variant)) {
        return error_hint(err, "the type \"%s\" does not have this key", variant);
    }
    if (other == NULL && elsewhere != NULL) {
        return error_hint(err, "%s", elsewhere);
    }
    const char *longer = find_with_prefix(table, variant, name);
    char *similar = longer != NULL ? xstrdup(longer) : find_similar(table, variant, name);
    if (similar != NULL) {
        error_hint(err, "did you mean \"%s\"?", similar);
    } else if (other == NULL && key_find(table, variant, "user.note") != NULL) {
        error_hint(err, "keys for your own data begin with \"user.\"");
    }
    free(similar);
    return (int)err->code;
}

/* ---- values ---- */

static bool is_valid(const struct key_table *table, const struct config_key *key, const char *value)
{
    const struct key_table alone = {.keys = key, .count = 1, .value_bytes_max = table->value_bytes_max};
    const struct config_key *found = NULL;
    return key_validate(&alone, NULL, key->name, value, &found, ERROR_IGNORED) == KEY_VALID;
}

/* Corrects an amount such as "2G", "2 gb" or "100Mbps" to the spellings that the key accepts. */
static bool hint_unit(const struct key_table *table, const struct config_key *key, const char *value, struct error *err)
{
    static const char *const units[] = {"iB", "B", "bit"};
    const size_t digits = strspn(value, "0123456789");
    const char *unit = value + digits + strspn(value + digits, " ");
    const char prefix = (char)toupper((unsigned char)*unit);
    if (digits == 0 || digits > AMOUNT_DIGITS_MAX || prefix == '\0' || strchr("KMGTP", prefix) == NULL ||
        unit[1 + strspn(unit + 1, "iIbBtps")] != '\0') {
        return false;
    }
    struct buf choices = {0};
    for (size_t i = 0; i < countof(units); i++) {
        char amount[AMOUNT_BYTES_MAX];
        snprintf(amount, sizeof amount, "%.*s%c%s", (int)digits, value, prefix == 'K' && i > 0 ? 'k' : prefix,
                 units[i]);
        if (is_valid(table, key, amount)) {
            buf_printf(&choices, "%s ", amount);
        }
    }
    const bool found = choices.len > 0;
    if (found) {
        error_hint_choices(err, choices.data);
    }
    buf_free(&choices);
    return found;
}

/* The first sentence of a description has the unit or an example. */
static int hint_summary(const struct config_key *key, const char *form, struct error *err)
{
    struct buf text = {0};
    for (const char *c = key->description; *c != '\0' && !(*c == '.' && (c[1] == ' ' || c[1] == '\0')); c++) {
        buf_add(&text, *c == '`' ? "\"" : c, 1);
    }
    covey_assert(text.len > 1);
    if (!isupper((unsigned char)text.data[1])) { /* not an abbreviation */
        text.data[0] = (char)tolower((unsigned char)text.data[0]);
    }
    if (form != NULL) {
        error_hint(err, "use %s (%s)", form, text.data);
    } else {
        error_hint(err, "expected: %s", text.data);
    }
    buf_free(&text);
    return (int)err->code;
}

static int hint_integer(const struct config_key *key, struct error *err)
{
    const struct value_type *type = key->type;
    char form[96] = "a whole number";
    if (type->max < INT32_MAX) {
        snprintf(form, sizeof form, "a whole number from %" PRId64 " to %" PRId64, type->min, type->max);
    }
    return hint_summary(key, form, err);
}

static bool hint_form(const struct key_table *table, const struct config_key *key, const char *value, struct error *err)
{
    const enum value_kind kind = key->type->kind;
    if (hint_unit(table, key, value, err)) {
        return true;
    }
    if (kind == VALUE_SIZE) {
        error_hint(err, "use a number with a unit, such as 512MiB or 1.5GB");
    } else if (kind == VALUE_EXPIRY) {
        error_hint(err, EXPIRY_HINT);
    }
    return kind == VALUE_SIZE || kind == VALUE_EXPIRY;
}

int key_hint_form(const struct key_table *table, const struct config_key *key, const char *value, struct error *err)
{
    hint_form(table, key, value, err);
    return (int)err->code;
}

int key_hint_value(const struct key_table *table, const struct config_key *key, const char *value, struct error *err)
{
    const struct value_type *type = key->type;
    if (type->choices != NULL || type->kind == VALUE_BOOL) {
        return error_hint_choices(err, type->choices != NULL ? type->choices : "true false");
    }
    if (type->kind == VALUE_INTEGER) {
        return hint_integer(key, err);
    }
    return hint_form(table, key, value, err) ? (int)err->code : hint_summary(key, NULL, err);
}
