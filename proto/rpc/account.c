/* See account.h. The text is a list (name_list.h) of the fixed fields, followed by the groups. */
#include "account.h"

#include "name_list.h"

#include <inttypes.h>
#include <string.h>

enum { FIELD_ID, FIELD_EXPIRY, FIELD_ISSUER, FIELD_SUBJECT, FIELD_LABEL, FIELD_COUNT };

const struct account *account_create(const struct account *fields, struct arena *arena, struct error *err)
{
    char id[FINGERPRINT_SIZE];
    const char *key = arena_printf(arena, "%s\n%s", fields->issuer, fields->subject);
    sha256_hex(key, strlen(key), id);
    struct buf text = {0};
    name_list_add(&text, id);
    name_list_add(&text, arena_printf(arena, "%" PRId64, fields->expires_at));
    name_list_add(&text, fields->issuer);
    name_list_add(&text, fields->subject);
    name_list_add(&text, fields->label);
    for (char *const *group = fields->groups; *group != NULL; group++) {
        name_list_add(&text, *group);
    }
    const struct account *account = NULL;
    if (text.len < ACCOUNT_TEXT_BYTES_MAX) {
        account = account_parse(text.data, arena);
        covey_assert(account != NULL);
    } else {
        error_set(err, STATUS_INVALID_ARGUMENT, "the account's name and groups take more than %d bytes",
                  ACCOUNT_TEXT_BYTES_MAX);
    }
    buf_free(&text);
    return account;
}

const struct account *account_parse(const char *text, struct arena *arena)
{
    if (str_empty(text)) {
        return NULL;
    }
    char **list = name_list_parse(text, arena);
    for (int i = 0; i < FIELD_COUNT; i++) {
        if (list[i] == NULL) {
            return NULL;
        }
    }
    struct account *account = arena_alloc(arena, sizeof *account);
    *account = (struct account){.id = list[FIELD_ID],
                                .issuer = list[FIELD_ISSUER],
                                .subject = list[FIELD_SUBJECT],
                                .label = list[FIELD_LABEL],
                                .groups = list + FIELD_COUNT,
                                .text = arena_strdup(arena, text)};
    const bool valid = strlen(account->id) == FINGERPRINT_SIZE - 1 &&
                       parse_i64(list[FIELD_EXPIRY], 0, INT64_MAX, &account->expires_at) == 0;
    return valid ? account : NULL;
}

const char *caller_name(const struct caller *caller)
{
    return caller->account != NULL ? caller->account->label : caller->username;
}

const char *caller_method(const struct caller *caller)
{
    return caller->account != NULL ? ACCOUNT_PROTOCOL : caller->protocol;
}
