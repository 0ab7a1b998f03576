/* Filters: `[not] FIELD eq|ne VALUE`, joined by and/or, strictly from left to right. Pure. */
#include "filter.h"

#include "filter_fields.h"

#include <ctype.h>
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* Expressions come from users, so a match may cost only so much. The steps grow with the text, which `.*` passes once. */
enum { REGEX_STEPS_MAX = 20000, REGEX_STEPS_PER_BYTE = 4, REGEX_HEAP_KIB_MAX = 1024 };
enum { LONG_VALUE_BYTES = 1024 }; /* a longer value also equals its own text, as in released versions */
enum { KEY_BYTES_MAX = 255 }; /* of a key inside a path; without a limit, the cost of a path would grow with its square */

struct clause {
    bool or_before, not, ne;
    bool is_list; /* the value has commas and no quotes, so it also stands for each of its items */
    char *field, *value;
    bool is_long;
    pcre2_code *regex; /* NULL: the value is not a regular expression */
    int regex_error;   /* PCRE2's reason for that */
};
struct outcome {
    const struct clause *too_costly; /* it has left an object undecided */
};
struct filter {
    struct clause clauses[FILTER_CLAUSES_MAX];
    size_t count;
    pcre2_match_context *limits;
    pcre2_match_data *match; /* reused, because creating it costs more than most matches */
    struct outcome *outcome; /* like `match`, written while the filter is applied */
};

/* The next token, malloc'ed; NULL at the end. *bad: a quote that is not closed. */
static char *next_token(const char **at, bool *bad)
{
    const char *p = *at;
    while (isspace((unsigned char)*p)) {
        p++;
    }
    if (*p == '\0') {
        *at = p;
        return NULL;
    }
    const char *from = p, *end;
    if (*p == '"') {
        from = p + 1;
        end = strchr(from, '"');
        *bad = end == NULL;
        end = end != NULL ? end : from + strlen(from);
        p = *end == '"' ? end + 1 : end;
    } else {
        while (*p != '\0' && !isspace((unsigned char)*p)) {
            p++;
        }
        end = p;
    }
    char *token = xmalloc((size_t)(end - from) + 1);
    memcpy(token, from, (size_t)(end - from));
    token[end - from] = '\0';
    *at = p;
    return token;
}

static void compile(struct clause *clause)
{
    bool anchored = strpbrk(clause->value, "^$") != NULL;
    char *pattern = anchored ? xstrdup(clause->value) : xasprintf("^(?:%s)$", clause->value);
    PCRE2_SIZE where = 0;
    clause->is_long = strlen(clause->value) > LONG_VALUE_BYTES;
    clause->regex = pcre2_compile((PCRE2_SPTR)pattern, PCRE2_ZERO_TERMINATED, PCRE2_CASELESS | PCRE2_UTF | PCRE2_NEVER_BACKSLASH_C, &clause->regex_error, &where, NULL);
    free(pattern);
}

static bool list_has(const char *list, const char *text)
{
    const size_t length = strlen(text);
    for (const char *item = list; item != NULL;) {
        const char *comma = strchr(item, ',');
        const size_t item_length = comma != NULL ? (size_t)(comma - item) : strlen(item);
        if (length > 0 && item_length == length && strncasecmp(item, text, length) == 0) {
            return true;
        }
        item = comma != NULL ? comma + 1 : NULL;
    }
    return false;
}

static bool clause_holds(const struct clause *clause, bool equal)
{
    return (clause->ne ? !equal : equal) != clause->not;
}

static enum filter_verdict verdict_of(const struct clause *clause, bool equal)
{
    return clause_holds(clause, equal) ? FILTER_MATCHES : FILTER_EXCLUDES;
}

/* FILTER_UNDECIDED if the match has reached a limit. */
static enum filter_verdict text_verdict(const struct filter *filter, const struct clause *clause, const char *text)
{
    const bool as_text = clause->regex == NULL || clause->is_long;
    const bool equal = (clause->is_list && list_has(clause->value, text)) || (as_text && strcasecmp(text, clause->value) == 0);
    if (equal || clause->regex == NULL) {
        return verdict_of(clause, equal);
    }
    const size_t length = strlen(text);
    pcre2_set_match_limit(filter->limits, (uint32_t)(REGEX_STEPS_MAX + REGEX_STEPS_PER_BYTE * length));
    const int result = pcre2_match(clause->regex, (PCRE2_SPTR)text, length, 0, 0, filter->match, filter->limits);
    return result >= 0 || result == PCRE2_ERROR_NOMATCH ? verdict_of(clause, result >= 0) : FILTER_UNDECIDED;
}

static const char *parse_clause(struct clause *clause, const char **at)
{
    bool bad = false;
    char *word = next_token(at, &bad), *operation = NULL;
    if (word != NULL && strcasecmp(word, "not") == 0) {
        clause->not = true;
        free(word);
        word = next_token(at, &bad);
    }
    clause->field = word;
    operation = next_token(at, &bad);
    const bool quoted = (*at)[strspn(*at, " \t\n\v\f\r")] == '"';
    clause->value = next_token(at, &bad);
    clause->is_list = clause->value != NULL && !quoted && strchr(clause->value, ',') != NULL;
    const char *why = clause->field == NULL ? "missing field" : operation == NULL ? "missing operator" : clause->value == NULL ? "missing value" : NULL;
    if (why == NULL && strcmp(operation, "eq") != 0 && strcmp(operation, "ne") != 0) {
        why = "unknown operator; use eq or ne";
    }
    why = why == NULL && bad ? "unterminated quote" : why;
    clause->ne = why == NULL && strcmp(operation, "ne") == 0;
    free(operation);
    if (why == NULL) {
        compile(clause);
    }
    return why;
}

int filter_parse(const char *text, struct filter **out, struct error *err)
{
    struct filter *filter = xcalloc(1, sizeof *filter);
    const char *at = text, *why = strlen(text) > FILTER_BYTES_MAX ? "too long" : NULL;
    *out = NULL;
    while (why == NULL) {
        struct clause *clause = &filter->clauses[filter->count];
        bool bad = false, or_next = false;
        if (filter->count > 0) {
            char *join = next_token(&at, &bad);
            if (join == NULL) {
                break;
            }
            or_next = strcmp(join, "or") == 0;
            why = or_next || strcmp(join, "and") == 0 ? NULL : "expected \"and\" or \"or\"";
            free(join);
        }
        if (why == NULL && filter->count == FILTER_CLAUSES_MAX) {
            why = "too many clauses";
        }
        if (why == NULL) {
            filter->count++;
            clause->or_before = or_next;
            why = parse_clause(clause, &at);
        }
    }
    if (why != NULL) {
        filter_free(filter);
        return error_invalid(err, "filter", "Invalid filter: %s", why);
    }
    filter->outcome = xcalloc(1, sizeof *filter->outcome);
    filter->limits = pcre2_match_context_create(NULL);
    filter->match = pcre2_match_data_create(1, NULL);
    if (filter->limits == NULL || filter->match == NULL) {
        core_oom();
    }
    pcre2_set_heap_limit(filter->limits, REGEX_HEAP_KIB_MAX);
    *out = filter;
    return STATUS_OK;
}

int filter_check(const struct filter *filter, const ProtobufCMessageDescriptor *type, struct error *err)
{
    for (size_t i = 0; i < filter->count; i++) {
        const struct clause *clause = &filter->clauses[i];
        PCRE2_UCHAR fault[256] = "";
        if (clause->regex == NULL) {
            pcre2_get_error_message(clause->regex_error, fault, sizeof fault);
        }
        if (filter_field_check(type, clause->field, clause->regex == NULL ? (const char *)fault : NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A dotted path. Keys of maps may contain dots themselves. */
static const json_t *lookup(const json_t *object, const char *path)
{
    const json_t *found = json_object_get(object, path);
    for (const char *dot = strchr(path, '.'); dot != NULL && dot - path <= KEY_BYTES_MAX && found == NULL; dot = strchr(dot + 1, '.')) {
        const json_t *inner = json_object_getn(object, path, (size_t)(dot - path));
        found = json_is_object(inner) ? lookup(inner, dot + 1) : NULL;
    }
    return found;
}

static enum filter_verdict clause_match(const struct filter *filter, const struct clause *clause, const json_t *object)
{
    const json_t *value = lookup(object, clause->field);
    bool equal = false;
    if (json_is_string(value)) {
        return text_verdict(filter, clause, json_string_value(value));
    } else if (value != NULL) {
        char *literal = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
        equal = literal != NULL && strcmp(literal, clause->value) == 0;
        free(literal);
    } else {
        equal = clause->value[0] == '\0';
    }
    return verdict_of(clause, equal);
}

/* In the order of the verdicts, "and" is the minimum and "or" the maximum. */
static enum filter_verdict join_verdict(enum filter_verdict before, const struct clause *clause, enum filter_verdict own)
{
    return (clause->or_before ? own > before : own < before) ? own : before;
}

bool filter_match(const struct filter *filter, const json_t *object)
{
    enum filter_verdict result = FILTER_MATCHES;
    const struct clause *undecided = NULL;
    for (size_t i = 0; i < filter->count; i++) {
        const struct clause *clause = &filter->clauses[i];
        const enum filter_verdict one = clause_match(filter, clause, object);
        undecided = one == FILTER_UNDECIDED ? clause : undecided;
        result = join_verdict(result, clause, one);
    }
    if (result == FILTER_UNDECIDED) {
        filter->outcome->too_costly = undecided;
    }
    return result == FILTER_MATCHES;
}

int filter_check_matches(const struct filter *filter, struct error *err)
{
    if (filter == NULL || filter->outcome->too_costly == NULL) {
        return STATUS_OK;
    }
    return error_invalid(err, "filter", "Invalid filter: the regular expression for \"%.100s\" needs too many steps or too much memory; simplify its repetitions", filter->outcome->too_costly->field);
}

static enum filter_verdict clause_verdict(const struct filter *filter, const struct clause *clause, const struct filter_field *fields, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(fields[i].name, clause->field) == 0) {
            return text_verdict(filter, clause, fields[i].value);
        }
    }
    return FILTER_UNDECIDED;
}

enum filter_verdict filter_match_fields(const struct filter *filter, const struct filter_field *fields, size_t count)
{
    enum filter_verdict result = FILTER_MATCHES;
    for (size_t i = 0; i < filter->count; i++) {
        result = join_verdict(result, &filter->clauses[i], clause_verdict(filter, &filter->clauses[i], fields, count));
    }
    return result;
}

const char *filter_required_word(const struct filter *filter, const char *field)
{
    static const char literal[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-";
    for (size_t i = filter->count; i-- > 0 && !filter->clauses[i].or_before;) {
        const struct clause *clause = &filter->clauses[i];
        if (strcmp(clause->field, field) == 0 && clause_holds(clause, true) && clause->value[strspn(clause->value, literal)] == '\0') {
            return clause->value;
        }
    }
    return NULL;
}

bool filter_reads(const struct filter *filter, const char *name)
{
    const size_t length = strlen(name);
    for (size_t i = 0; i < filter->count; i++) {
        const char *path = filter->clauses[i].field;
        if (strncmp(path, name, length) == 0 && (path[length] == '\0' || path[length] == '.')) {
            return true;
        }
    }
    return false;
}

static bool reads_member(const char *name, const void *ud)
{
    return filter_reads(ud, name);
}

bool filter_match_message(const struct filter *filter, const ProtobufCMessage *message)
{
    struct buf json = {0};
    codec_selection_to_json(message, &(struct codec_selection){reads_member, filter}, &json);
    json_t *object = json_loads(json.data, 0, NULL);
    bool match = filter_match(filter, object);
    json_decref(object);
    buf_free(&json);
    return match;
}

void filter_free(struct filter *filter)
{
    if (filter == NULL) {
        return;
    }
    free(filter->outcome);
    pcre2_match_data_free(filter->match);
    pcre2_match_context_free(filter->limits);
    for (size_t i = 0; i < filter->count; i++) {
        free(filter->clauses[i].field);
        free(filter->clauses[i].value);
        pcre2_code_free(filter->clauses[i].regex);
    }
    free(filter);
}
