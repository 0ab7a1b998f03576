/* See filter.h. */
#include "filter.h"

#include "tags.h"

#include <arpa/inet.h>
#include <limits.h>
#include <stdcountof.h>
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>
#include <stdlib.h>
#include <string.h>

enum { IPV4_BITS = 32, IPV6_BITS = 128 };

/* lxc reads patterns in Go's syntax, which follows Perl's. A pattern without an anchor must match the whole text, and
 * an invalid one matches only itself. */
static bool pattern_matches(const char *pattern, const char *text)
{
    const uint32_t whole = strpbrk(pattern, "^$") != NULL ? 0 : PCRE2_ANCHORED | PCRE2_ENDANCHORED;
    const uint32_t options = whole | PCRE2_UTF | PCRE2_DOLLAR_ENDONLY | PCRE2_NEVER_BACKSLASH_C;
    int problem = 0;
    PCRE2_SIZE offset = 0;
    pcre2_code *regex = pcre2_compile((PCRE2_SPTR)pattern, PCRE2_ZERO_TERMINATED, options, &problem, &offset, NULL);
    pcre2_match_data *data = pcre2_match_data_create(1, NULL);
    const bool match = regex != NULL && pcre2_match(regex, (PCRE2_SPTR)text, strlen(text), 0, 0, data, NULL) >= 0;
    pcre2_match_data_free(data);
    pcre2_code_free(regex);
    return match || str_eq(pattern, text);
}

/* Whether each dot-separated part of `abbreviation` begins the same part of `key`. */
static bool abbreviates(const char *abbreviation, const char *key)
{
    for (;;) {
        const size_t length = strcspn(abbreviation, ".");
        if (strncmp(abbreviation, key, length) != 0) {
            return false;
        }
        abbreviation += length;
        key += strcspn(key, ".");
        if (*abbreviation == '\0' || *key == '\0') {
            return *abbreviation == *key;
        }
        abbreviation++;
        key++;
    }
}

static bool setting_matches(const json_t *settings, const char *key, const char *pattern)
{
    const char *name = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)settings, name, value)
    {
        if (abbreviates(key, name) && pattern_matches(pattern, json_text(settings, name))) {
            return true;
        }
    }
    return false;
}

static bool field_matches(const json_t *object, const char *key, const char *pattern)
{
    const json_t *field = json_object_get(object, key);
    const char *text = json_string_value(field);
    if (json_is_boolean(field)) {
        text = json_is_true(field) ? "true" : "false";
    }
    return text != NULL && (strcasecmp(text, pattern) == 0 || pattern_matches(pattern, text));
}

/* `wanted` is an address or a subnet. */
static bool address_within(int family, const char *address, const char *wanted)
{
    uint8_t own[sizeof(struct in6_addr)], other[sizeof(struct in6_addr)];
    int64_t bits = family == AF_INET ? IPV4_BITS : IPV6_BITS;
    const char *slash = strchr(wanted, '/');
    char *network = xasprintf("%.*s", (int)strcspn(wanted, "/"), wanted);
    const bool valid = inet_pton(family, address, own) == 1 && inet_pton(family, network, other) == 1 &&
                       (slash == NULL || parse_i64(slash + 1, 0, bits, &bits) == 0);
    free(network);
    if (!valid) {
        return false;
    }
    const size_t bytes = (size_t)bits / CHAR_BIT, rest = (size_t)bits % CHAR_BIT;
    return memcmp(own, other, bytes) == 0 && (rest == 0 || (own[bytes] ^ other[bytes]) >> (CHAR_BIT - rest) == 0);
}

static bool has_address(const json_t *instance, int family, const char *wanted)
{
    const char *name = NULL;
    json_t *nic = NULL, *address = NULL;
    size_t index = 0;
    json_object_foreach(json_object_get(json_object_get(instance, "state"), "network"), name, nic)
    {
        json_array_foreach(json_object_get(nic, "addresses"), index, address)
        {
            if (address_within(family, json_text(address, "address"), wanted)) {
                return true;
            }
        }
    }
    return false;
}

static const struct shorthand {
    const char *key, *field;
    int family; /* the address family, for a shorthand that has no field */
} shorthands[] = {
    {"type", "type", 0},         {"status", "status", 0}, {"state", "status", 0},   {"architecture", "architecture", 0},
    {"location", "location", 0}, {"ipv4", NULL, AF_INET}, {"ipv6", NULL, AF_INET6},
};

static const struct shorthand *find_shorthand(const char *filter)
{
    const size_t length = strcspn(filter, "=");
    for (size_t i = 0; i < countof(shorthands) && filter[length] == '='; i++) {
        if (strlen(shorthands[i].key) == length && strncasecmp(shorthands[i].key, filter, length) == 0) {
            return &shorthands[i];
        }
    }
    return NULL;
}

static bool shorthand_matches(const json_t *instance, const struct shorthand *shorthand, const char *alternatives)
{
    char *copy = xstrdup(alternatives);
    bool match = false;
    for (char *rest = copy; rest != NULL && !match;) {
        const char *one = strsep(&rest, ",");
        match = shorthand->field != NULL ? field_matches(instance, shorthand->field, one)
                                         : has_address(instance, shorthand->family, one);
        if (str_eq(shorthand->field, "status") && strcasecmp(one, "offline") == 0) { /* as tables show it */
            match = json_is_true(json_object_get(instance, "state_unknown"));
        }
    }
    free(copy);
    return match;
}

/* A tag is compared as a whole and in any case, and never as a pattern: "v1.2" must not select "v132". */
static bool has_tag(const json_t *instance, const char *alternatives)
{
    json_t *tags = tags_of_instance(instance);
    char *copy = xstrdup(alternatives);
    bool match = false;
    for (char *rest = copy; rest != NULL && !match;) {
        const char *one = strsep(&rest, ",");
        for (size_t i = 0; i < json_array_size(tags) && !match; i++) {
            match = strcasecmp(json_string_value(json_array_get(tags, i)), one) == 0;
        }
    }
    free(copy);
    json_decref(tags);
    return match;
}

static bool instance_matches(const json_t *instance, const char *filter)
{
    const char *equal = strchr(filter, '='), *name = json_text(instance, "name");
    if (equal == NULL) {
        return str_prefix(name, filter) || pattern_matches(filter, name);
    }
    const struct shorthand *shorthand = find_shorthand(filter);
    if (shorthand != NULL) {
        return shorthand_matches(instance, shorthand, equal + 1);
    }
    if (str_prefix(filter, "tag=") || str_prefix(filter, "tags=")) {
        return has_tag(instance, equal + 1);
    }
    const json_t *config = json_object_get(instance, "expanded_config");
    char *key = xasprintf("%.*s", (int)(equal - filter), filter);
    const bool match = json_object_get(instance, key) != NULL
                           ? field_matches(instance, key, equal + 1)
                           : setting_matches(config, key, equal + 1) || str_eq(json_text(config, key), equal + 1);
    free(key);
    return match;
}

static bool image_matches(const json_t *image, const char *filter)
{
    const char *equal = strchr(filter, '=');
    if (equal != NULL) {
        char *key = xasprintf("%.*s", (int)(equal - filter), filter);
        const bool match = setting_matches(json_object_get(image, "properties"), key, equal + 1) ||
                           field_matches(image, key, equal + 1);
        free(key);
        return match;
    }
    size_t index = 0;
    const json_t *alias = NULL;
    json_array_foreach(json_object_get(image, "aliases"), index, alias)
    {
        if (strstr(json_text(alias, "name"), filter) != NULL) {
            return true;
        }
    }
    return str_prefix(json_text(image, "fingerprint"), filter);
}

static bool all_match(bool (*matches)(const json_t *object, const char *filter), const json_t *object, char **filters,
                      int count)
{
    for (int i = 0; i < count; i++) {
        if (!matches(object, filters[i])) {
            return false;
        }
    }
    return true;
}

bool filters_match_instance(const json_t *instance, char **filters, int count)
{
    return all_match(instance_matches, instance, filters, count);
}

static bool matches_without_state(const json_t *instance, const char *filter)
{
    const struct shorthand *shorthand = find_shorthand(filter);
    const bool reads_state = shorthand != NULL ? shorthand->field == NULL || str_eq(shorthand->field, "status")
                                               : str_prefix(filter, "status_code=");
    return reads_state || instance_matches(instance, filter);
}

bool filters_may_match_unknown(const json_t *instance, char **filters, int count)
{
    return json_is_true(json_object_get(instance, "state_unknown")) &&
           all_match(matches_without_state, instance, filters, count);
}

bool filters_match_image(const json_t *image, char **filters, int count)
{
    return all_match(image_matches, image, filters, count);
}

bool filters_need_state(char **filters, int count)
{
    for (int i = 0; i < count; i++) {
        const struct shorthand *shorthand = find_shorthand(filters[i]);
        if (shorthand != NULL && shorthand->field == NULL) {
            return true;
        }
    }
    return false;
}
