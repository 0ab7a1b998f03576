/* The table type for configuration keys and device options, with its lookup and validation. The same rows give the
 * defaults, the reference page, shell completion and GET /1.0/metadata/configuration. Thread: any.
 *
 * Each resource type words its errors as LXD does. key_validate() therefore returns a verdict, and a function beside
 * each table turns the verdict into that table's error text. */
#ifndef COVEY_SERVER_MODEL_KEY_TABLE_H
#define COVEY_SERVER_MODEL_KEY_TABLE_H

#include "proto/core/core.h"

enum value_kind {
    VALUE_STRING,
    VALUE_LINES, /* text that usually has several lines */
    VALUE_BOOL,
    VALUE_INTEGER,
    VALUE_SIZE,      /* "10GiB" */
    VALUE_EXPIRY,    /* "1d 12H" */
    VALUE_ADDRESS,   /* a listen address, which is stored in canonical form */
    VALUE_SCRIPTLET, /* only a helper program can validate it: see config_key_check() */
};

/* The values that a key accepts. A value must pass every test that is given. Lists are separated by spaces. */
struct value_type {
    enum value_kind kind;
    const char *rule;                                   /* the error's words for a value that fails a test */
    bool (*accepts)(const char *value);                 /* a further test */
    int (*check)(const char *value, struct error *err); /* a test that gives its own reason; it runs first */
    int64_t min, max;                                   /* of a VALUE_INTEGER */
    bool shortened;                                     /* COVEY_TEST_SPEEDUP lowers `min` */
    const char *choices;                                /* the allowed values */
    const char *aliases;                                /* other spellings of `choices`, which are not advertised */
    const char *unimplemented;                          /* choices of LXD that covey lacks */
};

const char *value_kind_name(enum value_kind kind); /* "bool", "size" and so on */

extern const struct value_type any_string, any_lines;

/* When a change of the key takes effect. */
enum key_effect {
    KEY_LIVE,        /* immediately */
    KEY_NEXT_START,  /* when the instance next starts */
    KEY_AT_CREATION, /* only for what is created afterwards */
    KEY_IGNORED,     /* never: the key is accepted and stored for compatibility */
    KEY_REFUSED,     /* never: the feature is not implemented, and the key is refused so that nobody relies on it */
};

/* Who is shown a key's value. Every response, error and dump follows this attribute; see core/base/conceal.h. */
enum key_secrecy {
    KEY_PUBLIC,
    KEY_PRIVATE,           /* a guest's data: shown to those who may change it, but not to viewers */
    KEY_SECRET,            /* shown only to those who may change it, and only when they request it by name */
    KEY_SECRET_WITH_LOGIN, /* a URL, which is a secret if it has a user name or a password */
    KEY_WRITE_ONLY,        /* server: never shown; only the database has the value */
};

/* Stands for a secret in a response. In an update, it keeps the stored value. */
#define SECRET_MASK "true"

struct config_key {
    const char *name; /* one "*" may stand for any text */
    const struct value_type *type;
    const char *fallback; /* the default; NULL if there is none, or if it depends on other settings */
    enum key_effect effect;
    const char *description; /* Markdown; the first sentence is the summary */
    const char *only;        /* the variants that have the key, separated by spaces; NULL means all */
    bool local;              /* each member has its own value */
    bool required;
    bool fixed;            /* cannot be changed after creation */
    bool instance_only;    /* instances: profiles cannot have it */
    bool overrides_server; /* projects: replaces the server key of the same name */
    enum key_secrecy secrecy;
    bool hashed; /* server: with KEY_WRITE_ONLY, only a hash is stored */
    bool later;  /* server: newer than LXD 5.0, so errors have the wording of later releases */
    int port;    /* server: the default port of an address; 0 means ADDRESS_PORT */
};

struct key_table {
    const struct config_key *keys; /* the first row that matches applies */
    size_t count;
    const char *variants;   /* storage drivers, network types or NIC types, separated by spaces; may be NULL */
    size_t name_bytes_max;  /* 0 means no limit */
    size_t value_bytes_max; /* 0 means no limit */
    bool empty_wildcard;    /* "*" also matches the empty text */
};

#define KEY_ROWS(array) .keys = (array), .count = sizeof(array) / sizeof *(array)
#define USER_KEYS                                                                                                      \
    {                                                                                                                  \
        "user.*", &any_string, NULL, KEY_LIVE, "Free-form user data."                                                  \
    }

extern const struct key_table server_keys, member_keys, project_keys, instance_keys, pool_keys, volume_keys,
    network_keys, user_only_keys;

enum key_verdict {
    KEY_VALID,
    KEY_UNKNOWN,
    KEY_TOO_LONG,        /* the value exceeds value_bytes_max */
    KEY_CHECK_FAILED,    /* the type's `check` has set `err` */
    KEY_BREAKS_RULE,     /* the type's `rule` says what is wrong */
    KEY_NOT_IMPLEMENTED, /* the value is well-formed, but covey lacks the key or this value */
};

/* The row for a key, or NULL. A NULL variant matches every row. */
const struct config_key *key_find(const struct key_table *table, const char *variant, const char *name);
/* Looks up a key and validates its value. *key is the row, or NULL for KEY_UNKNOWN. An empty or NULL value removes a
 * key, and is valid for every known one. Only KEY_CHECK_FAILED sets `err`. */
enum key_verdict key_validate(const struct key_table *table, const char *variant, const char *name, const char *value,
                              const struct config_key **key, struct error *err);
bool key_has_variant(const struct config_key *key, const char *variant);
bool key_is_local(const struct key_table *table, const char *name); /* false for an unknown key */
/* Whether this value of the key is KEY_SECRET or KEY_WRITE_ONLY. `key` and `value` may be NULL. */
bool key_is_secret(const struct config_key *key, const char *value);

/* `value` unless it is empty or NULL; otherwise the key's default, which may be NULL. The table must have the key. */
const char *key_value(const struct key_table *table, const char *name, const char *value);
/* The same for a boolean or an integer. An invalid value counts as unset; a key without a default is false or 0. */
bool key_bool(const struct key_table *table, const char *name, const char *value);
int64_t key_integer(const struct key_table *table, const char *name, const char *value);

/* Lists that are separated by spaces. A NULL list is empty. */
bool words_contain(const char *list, const char *word);
/* Copies the next word and advances *list. Returns false at the end. */
enum { WORD_BYTES_MAX = 32 };
bool words_next(const char **list, char word[WORD_BYTES_MAX]);

#endif
