/* See bucket_rules.h. */
#include "bucket_rules.h"

#include "encryption_keys.h"
#include "proto/core/size.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    NAME_BYTES_MAX = 63,
    PATH_BYTES_MAX = 400, /* S3 allows 1,024 bytes for the whole key */
    WORD_BYTES_MAX = 128,
    SECRET_BYTES_MAX = 16384, /* a session token has a few thousand */
    KEY_DIGITS = 64,
    SEGMENTS_MAX = 6,
    BYTES_PER_SECOND_MIN = 100000, /* the largest part of an upload must fit into the time limit of its request */
};

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

/* ---- settings ---- */

int bucket_name_check(const char *value, struct error *err)
{
    const size_t len = strlen(value);
    if (strspn(value, ALPHANUMERIC) == 0 || strspn(value, ALPHANUMERIC "-._") != len || len > NAME_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must have at most %d letters, digits, hyphens, dots and underscores, and begin with a "
                         "letter or digit",
                         NAME_BYTES_MAX);
    }
    return STATUS_OK;
}

int bucket_path_check(const char *value, struct error *err)
{
    bool valid = strlen(value) <= PATH_BYTES_MAX && str_plain(value);
    for (const char *at = value; valid; at++) {
        const size_t len = strcspn(at, "/");
        valid = len > 2 || strspn(at, ".") < len;
        at += len;
        if (*at == '\0') {
            break;
        }
    }
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT,
                             "Value must be a path of at most %d bytes, without a slash at either end, and without "
                             "empty, \".\" or \"..\" parts",
                             PATH_BYTES_MAX);
}

int bucket_word_check(const char *value, struct error *err)
{
    const size_t len = strlen(value);
    if (len == 0 || strspn(value, ALPHANUMERIC "-._@+$") != len || len > WORD_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must have 1 to %d letters, digits and characters of -._@+$", WORD_BYTES_MAX);
    }
    return STATUS_OK;
}

int bucket_secret_check(const char *value, struct error *err)
{
    if (strlen(value) > SECRET_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must have at most %d bytes", SECRET_BYTES_MAX);
    }
    return STATUS_OK;
}

int bucket_token_check(const char *value, struct error *err)
{
    if (!str_plain(value)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must be one line of text");
    }
    return bucket_secret_check(value, err);
}

int bucket_encryption_keys_check(const char *value, struct error *err)
{
    for (const char *at = value; strspn(at, "0123456789abcdef") == KEY_DIGITS; at += KEY_DIGITS + 1) {
        if (at[KEY_DIGITS] == '\0') {
            return STATUS_OK;
        }
        if (at[KEY_DIGITS] != ',') {
            break;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Value must be %d lower-case hexadecimal digits, as \"openssl rand -hex 32\" prints them, or "
                     "several such keys separated by commas",
                     KEY_DIGITS);
}

int bucket_encryption_check(const char *value, struct error *err)
{
    if (str_eq(value, ENCRYPTION_NONE) || bucket_encryption_keys_check(value, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Value must be %d lower-case hexadecimal digits, as \"openssl rand -hex 32\" prints them, "
                     "several such keys separated by commas, or \"" ENCRYPTION_NONE "\"",
                     KEY_DIGITS);
}

int bucket_directory_check(const char *value, struct error *err)
{
    const size_t len = strlen(value);
    char *inner = xasprintf("%.*s", len > 1 ? (int)len - 1 - (value[len - 1] == '/') : 0, value + (len > 0));
    const bool valid = value[0] == '/' && bucket_path_check(inner, ERROR_IGNORED) == STATUS_OK;
    free(inner);
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT,
                             "Value must be an absolute path of at most %d bytes, such as /mnt/backups, without "
                             "empty, \".\" or \"..\" parts",
                             PATH_BYTES_MAX);
}

static bool cut_suffix(char *text, const char *suffix)
{
    const size_t len = strlen(text), cut = strlen(suffix);
    const bool has = len > cut && str_eq(text + len - cut, suffix);
    if (has) {
        text[len - cut] = '\0';
    }
    return has;
}

int64_t bucket_bandwidth(const char *value)
{
    char *text = xstrdup(value);
    int64_t amount = 0;
    cut_suffix(text, "/s");
    const bool is_bits = cut_suffix(text, "bit");
    char *size = xasprintf("%s%s", text, is_bits ? "B" : "");
    const bool valid = *value == '\0' || size_parse(size, &amount) == 0;
    free(size);
    free(text);
    if (!valid || amount < 0) {
        return -1;
    }
    return is_bits ? amount / 8 + (amount % 8 != 0) : amount;
}

int bucket_bandwidth_check(const char *value, struct error *err)
{
    const int64_t rate = bucket_bandwidth(value);
    return rate == 0 || rate >= BYTES_PER_SECOND_MIN
               ? STATUS_OK
               : error_set(
                     err, STATUS_INVALID_ARGUMENT,
                     "Value must be a size per second of at least 100kB, such as 10MiB, or a bit rate such as 100Mbit");
}

const char *backup_format_name(enum backup_format format)
{
    return format == BACKUP_FORMAT_RESTIC ? "restic" : "archive";
}

/* ---- names ---- */

const char *stored_kind_name(enum stored_kind kind)
{
    static const char *const names[STORED_KINDS] = {"instance", "volume", "database", "configuration"};
    return names[kind];
}

/* "~XX" stands for a byte. Unlike "%XX", it needs no further escaping in a URL or in XML. */
static void add_segment(struct buf *key, const char *text)
{
    for (const char *c = text; *c != '\0'; c++) {
        const bool plain = strchr(ALPHANUMERIC "-_", *c) != NULL || (*c == '.' && c > text);
        buf_printf(key, plain ? "%c" : "~%02x", (unsigned char)*c);
    }
    buf_puts(key, "/");
}

static const char *read_segment(const char *segment, struct arena *arena)
{
    char *text = arena_alloc(arena, strlen(segment) + 1), *end = text;
    for (const char *c = segment; *c != '\0'; c++, end++) {
        *end = *c;
        if (*c == '~' && c[1] != '\0' && c[2] != '\0' &&
            hex_decode((char[]){c[1], c[2], '\0'}, (uint8_t *)end, 1) == 0) {
            c += 2;
        }
    }
    return utf8_valid(text, strlen(text)) ? text : "";
}

const char *stored_directory(const struct stored_name *name, struct arena *arena)
{
    struct buf key = {0};
    add_segment(&key, name->cluster);
    add_segment(&key, stored_kind_name(name->kind));
    if (name->kind == STORED_INSTANCE || name->kind == STORED_VOLUME) {
        add_segment(&key, name->project);
        if (name->kind == STORED_VOLUME) {
            add_segment(&key, name->pool);
        }
        add_segment(&key, name->name);
    }
    const char *directory = arena_strdup(arena, key.data);
    buf_free(&key);
    return directory;
}

const char *stored_key(const struct stored_name *name, struct arena *arena)
{
    const time_t seconds = (time_t)(name->created_ms / 1000);
    struct tm parts = {0};
    char date[32] = "";
    gmtime_r(&seconds, &parts);
    strftime(date, sizeof date, "%Y%m%dT%H%M%S", &parts);
    const char *encryption = name->encrypted ? ".enc" : "";
    return arena_printf(arena, "%s%s.%03dZ_%" PRIu64 "_%" PRId64 ".%s%s", stored_directory(name, arena), date,
                        (int)(name->created_ms % 1000), name->epoch, name->id, name->scheduled ? "scheduled" : "manual",
                        name->restic ? ".restic" : encryption);
}

/* Lenient: the caller compares the key with the one that the result gives. */
static bool read_file_name(const char *file, struct stored_name *out)
{
    struct tm parts = {0};
    char *at = strptime(file, "%Y%m%dT%H%M%S.", &parts);
    if (at == NULL || strspn(at, "0123456789") != 3 || parts.tm_year < 70 || parts.tm_year > 300) {
        return false;
    }
    out->created_ms = (int64_t)timegm(&parts) * 1000 + strtol(at, &at, 10);
    if (!str_prefix(at, "Z_")) {
        return false;
    }
    out->epoch = strtoull(at + 2, &at, 10);
    if (*at != '_') {
        return false;
    }
    out->id = strtoll(at + 1, &at, 10);
    out->scheduled = str_prefix(at, ".scheduled");
    out->restic = strstr(at, ".restic") != NULL;
    out->encrypted = out->restic || strstr(at, ".enc") != NULL;
    return true;
}

bool stored_parse(const char *key, struct arena *arena, struct stored_name *out)
{
    const char *segments[SEGMENTS_MAX];
    size_t count = 0;
    char *rest = NULL;
    for (char *one = strtok_r(arena_strdup(arena, key), "/", &rest); one != NULL && count < SEGMENTS_MAX;
         one = strtok_r(NULL, "/", &rest)) {
        segments[count++] = read_segment(one, arena);
    }
    if (count < 3) {
        return false;
    }
    *out = (struct stored_name){.cluster = segments[0],
                                .project = count > 4 ? segments[2] : "",
                                .pool = count > 5 ? segments[3] : "",
                                .name = count > 4 ? segments[count - 2] : ""};
    while (out->kind < STORED_KINDS && !str_eq(segments[1], stored_kind_name(out->kind))) {
        out->kind++;
    }
    return out->kind < STORED_KINDS && read_file_name(segments[count - 1], out) && strstr(key, "//") == NULL &&
           str_eq(key, stored_key(out, arena));
}

bool stored_competes(const struct stored_name *fresh, const struct stored_name *other)
{
    return fresh->scheduled && other->scheduled && fresh->epoch == other->epoch &&
           (fresh->id == other->id || fresh->kind == STORED_CONFIGURATION);
}
