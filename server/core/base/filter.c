/* Filters: `[not] FIELD eq|ne VALUE`, joined by and/or, strictly from left to right. Pure. */
#include "filter.h"

#include <ctype.h>
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* Expressions come from users: what they may cost is limited. An expression or a match beyond it counts as none. */
enum { REGEX_BYTES_MAX = 1024, REGEX_STEPS_MAX = 20000, REGEX_HEAP_KIB_MAX = 1024 };
enum { KEY_BYTES_MAX = 255 }; /* of a key inside a path; without a limit, the cost of a path would grow with its square */

struct clause {
    bool or_before, not, ne;
    bool is_list; /* the value has commas and no quotes, so it also stands for each of its items */
    char *field, *value;
    pcre2_code *regex; /* NULL: the value is not a regular expression */
};
struct filter {
    struct clause clauses[FILTER_CLAUSES_MAX];
    size_t count;
    pcre2_match_context *limits;
    pcre2_match_data *match; /* reused, because creating it costs more than most matches */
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
    size_t len = strlen(clause->value);
    char *pattern = anchored ? xstrdup(clause->value) : xasprintf("^(?:%s)$", clause->value);
    int why = 0;
    PCRE2_SIZE where = 0;
    if (len <= REGEX_BYTES_MAX) {
        clause->regex = pcre2_compile((PCRE2_SPTR)pattern, PCRE2_ZERO_TERMINATED, PCRE2_CASELESS | PCRE2_UTF | PCRE2_NEVER_BACKSLASH_C, &why, &where, NULL);
    }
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

static bool text_equal(const struct filter *filter, const struct clause *clause, const char *text)
{
    if (clause->is_list && list_has(clause->value, text)) {
        return true;
    }
    if (clause->regex == NULL) {
        return strcasecmp(text, clause->value) == 0;
    }
    return pcre2_match(clause->regex, (PCRE2_SPTR)text, strlen(text), 0, 0, filter->match, filter->limits) >= 0;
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
    filter->limits = pcre2_match_context_create(NULL);
    filter->match = pcre2_match_data_create(1, NULL);
    if (filter->limits == NULL || filter->match == NULL) {
        core_oom();
    }
    pcre2_set_match_limit(filter->limits, REGEX_STEPS_MAX);
    pcre2_set_heap_limit(filter->limits, REGEX_HEAP_KIB_MAX);
    *out = filter;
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

static bool clause_holds(const struct clause *clause, bool equal)
{
    return (clause->ne ? !equal : equal) != clause->not;
}

static bool clause_match(const struct filter *filter, const struct clause *clause, const json_t *object)
{
    const json_t *value = lookup(object, clause->field);
    bool equal = false;
    if (json_is_string(value)) {
        equal = text_equal(filter, clause, json_string_value(value));
    } else if (value != NULL) {
        char *literal = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
        equal = literal != NULL && strcmp(literal, clause->value) == 0;
        free(literal);
    } else {
        equal = clause->value[0] == '\0';
    }
    return clause_holds(clause, equal);
}

bool filter_match(const struct filter *filter, const json_t *object)
{
    bool result = true;
    for (size_t i = 0; i < filter->count; i++) {
        bool one = clause_match(filter, &filter->clauses[i], object);
        result = i == 0 ? one : filter->clauses[i].or_before ? result || one : result && one;
    }
    return result;
}

static enum filter_verdict clause_verdict(const struct filter *filter, const struct clause *clause, const struct filter_field *fields, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(fields[i].name, clause->field) == 0) {
            return clause_holds(clause, text_equal(filter, clause, fields[i].value)) ? FILTER_MATCHES : FILTER_EXCLUDES;
        }
    }
    return FILTER_UNDECIDED;
}

/* In the order of the verdicts, "and" is the minimum and "or" the maximum. */
enum filter_verdict filter_match_fields(const struct filter *filter, const struct filter_field *fields, size_t count)
{
    enum filter_verdict result = FILTER_MATCHES;
    for (size_t i = 0; i < filter->count; i++) {
        const enum filter_verdict one = clause_verdict(filter, &filter->clauses[i], fields, count);
        if (filter->clauses[i].or_before ? one > result : one < result) {
            result = one;
        }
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
    pcre2_match_data_free(filter->match);
    pcre2_match_context_free(filter->limits);
    for (size_t i = 0; i < filter->count; i++) {
        free(filter->clauses[i].field);
        free(filter->clauses[i].value);
        pcre2_code_free(filter->clauses[i].regex);
    }
    free(filter);
}
