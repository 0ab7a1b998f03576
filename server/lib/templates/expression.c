/* Tokens and expressions, which are evaluated as they are parsed. */
#include "render_private.h"
#include <ctype.h>
#include <stdckdint.h>
#include <stdcountof.h>
#include <string.h>

/* ---- tokens ---- */

static bool read_text(struct render *r, char quote)
{
    const char *begin = ++r->at;
    while (r->at < r->end && *r->at != quote) {
        r->at += *r->at == '\\' && r->end - r->at > 1 ? 2 : 1;
    }
    if (r->at >= r->end) {
        return render__fail(r, "a string has no closing %c", quote);
    }
    r->token = (struct token){TOKEN_TEXT, begin, (size_t)(r->at - begin)};
    r->at++;
    return true;
}

static size_t symbol_length(const char *at, size_t left)
{
    static const char *const pairs[] = {"==", "!=", "<>", "<=", ">=", "&&", "||"};
    for (size_t i = 0; left >= 2 && i < countof(pairs); i++) {
        if (memcmp(at, pairs[i], 2) == 0) {
            return 2;
        }
    }
    return 1;
}

static bool is_end(const char *at, size_t left)
{
    return left >= 2 && (memcmp(at, "}}", 2) == 0 || memcmp(at, "%}", 2) == 0);
}

static bool is_word(char c)
{
    return isalnum((unsigned char)c) || c == '_';
}

bool render__next(struct render *r)
{
    while (r->at < r->end && isspace((unsigned char)*r->at)) {
        r->at++;
    }
    size_t left = (size_t)(r->end - r->at);
    if (left == 0) {
        return render__fail(r, "a tag or variable is not closed");
    }
    if (!render__spend(r, 0)) {
        return false;
    }
    const char *at = r->at;
    if (*at == '-' && is_end(at + 1, left - 1)) {
        at = ++r->at;
        left--;
    }
    if (is_end(at, left)) {
        r->token = (struct token){TOKEN_END, at, 2};
        r->at += 2;
        return true;
    }
    if (*at == '"' || *at == '\'') {
        return read_text(r, *at);
    }
    bool number = isdigit((unsigned char)*at), word = is_word(*at);
    r->at += word ? 0 : symbol_length(at, left);
    while (word && r->at < r->end && (number ? isdigit((unsigned char)*r->at) != 0 : is_word(*r->at))) {
        r->at++;
    }
    enum token_type type = number ? TOKEN_NUMBER : word ? TOKEN_NAME : TOKEN_SYMBOL;
    r->token = (struct token){type, at, (size_t)(r->at - at)};
    return true;
}

bool render__is(const struct render *r, const char *word)
{
    return r->token.type != TOKEN_TEXT && r->token.len == strlen(word) && memcmp(r->token.at, word, r->token.len) == 0;
}

bool render__take(struct render *r, const char *word)
{
    return render__is(r, word) && render__next(r);
}

/* ---- values ---- */

bool value__is_true(const json_t *value)
{
    switch (json_typeof(value)) {
    case JSON_STRING:
        return json_string_length(value) > 0;
    case JSON_INTEGER:
        return json_integer_value(value) != 0;
    case JSON_ARRAY:
        return json_array_size(value) > 0;
    case JSON_OBJECT:
        return json_object_size(value) > 0;
    default:
        return json_is_true(value);
    }
}

/* A string that is not a number counts as 0. */
int64_t value__integer(const json_t *value)
{
    int64_t number = 0;
    if (json_is_string(value) && parse_i64(json_string_value(value), INT64_MIN, INT64_MAX, &number) != 0) {
        return 0;
    }
    return json_is_string(value) ? number : (int64_t)json_integer_value(value);
}

void value__print(const json_t *value, struct buf *out)
{
    if (json_is_string(value)) {
        buf_add(out, json_string_value(value), json_string_length(value));
    } else if (json_is_integer(value)) {
        buf_printf(out, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    } else if (json_is_boolean(value)) {
        buf_puts(out, json_is_true(value) ? "True" : "False");
    } else if (!json_is_null(value)) {
        char *text = json_dumps(value, JSON_COMPACT | JSON_SORT_KEYS);
        buf_puts(out, text ? text : "");
        free(text);
    }
}

static bool contains(const json_t *all, const json_t *one)
{
    size_t i;
    const json_t *item;
    if (json_is_array(all)) {
        json_array_foreach(all, i, item)
        {
            if (json_equal(item, one)) {
                return true;
            }
        }
        return false;
    }
    if (!json_is_string(one)) {
        return false;
    }
    return json_is_object(all) ? json_object_get(all, json_string_value(one)) != NULL
                               : json_is_string(all) && strstr(json_string_value(all), json_string_value(one)) != NULL;
}

/* ---- operands ---- */

static json_t *text_value(const struct render *r)
{
    struct buf text = {0};
    for (size_t i = 0; i < r->token.len; i++) {
        bool escaped = r->token.at[i] == '\\' && i + 1 < r->token.len;
        char c = r->token.at[i += escaped];
        c = escaped && c == 'n' ? '\n' : escaped && c == 't' ? '\t' : c;
        buf_add(&text, &c, 1);
    }
    json_t *value = json_stringn(text.data ? text.data : "", text.len);
    buf_free(&text);
    return value;
}

/* Evaluates config_get(KEY, DEFAULT), after its name. */
static json_t *config_get(struct render *r)
{
    json_t *key = render__take(r, "(") ? render__expression(r) : NULL;
    json_t *fallback = key && render__take(r, ",") ? render__expression(r) : NULL;
    json_t *value = NULL;
    if (fallback && render__take(r, ")")) {
        json_t *found = json_object_get(json_object_get(r->variables, "config"), json_string_value(key));
        size_t len = json_string_length(found);
        while (len > 0 && strchr("\r\n", json_string_value(found)[len - 1])) {
            len--;
        }
        value = !render__spend(r, len) ? NULL
                : found                ? json_stringn(json_string_value(found), len)
                                       : json_incref(fallback);
    } else {
        render__fail(r, "config_get takes two arguments: config_get(\"KEY\", \"DEFAULT\")");
    }
    json_decref(key);
    json_decref(fallback);
    return value;
}

/* Applies .NAME, .NUMBER and ["KEY"] to `value`, which is released. */
static json_t *apply_members(struct render *r, json_t *value)
{
    while (value && (render__is(r, ".") || render__is(r, "["))) {
        bool bracket = render__is(r, "[");
        json_t *key = NULL;
        if (render__next(r)) {
            key = bracket ? render__expression(r) : json_stringn(r->token.at, r->token.len);
        }
        bool named = r->token.type == TOKEN_NAME || r->token.type == TOKEN_NUMBER;
        if (key && !(bracket ? render__take(r, "]") : named && render__next(r))) {
            render__fail(r, bracket ? "\"]\" expected" : "expected a name after \".\"");
        }
        json_t *found = NULL;
        if (key && json_is_array(value)) {
            found = json_array_get(value, (size_t)value__integer(key));
        } else if (key) {
            found = json_object_get(value, json_string_value(key));
        }
        found = found ? json_incref(found) : json_null();
        json_decref(value);
        json_decref(key);
        value = found;
        if (r->err->code != STATUS_OK) {
            json_decref(value);
            return NULL;
        }
    }
    return value;
}

static json_t *named_value(struct render *r)
{
    char *name = xasprintf("%.*s", (int)r->token.len, r->token.at);
    json_t *value = NULL;
    if (!render__next(r)) {
        value = NULL;
    } else if (str_eq(name, "true") || str_eq(name, "false")) {
        value = json_boolean(str_eq(name, "true"));
    } else if (str_eq(name, "config_get")) {
        value = config_get(r);
    } else if (render__is(r, "(")) {
        render__fail(r, "the function \"%.50s\" is not supported", name);
    } else {
        value = json_object_get(r->variables, name);
        value = value ? json_incref(value) : json_null();
    }
    free(name);
    return apply_members(r, value);
}

static json_t *number_value(struct render *r)
{
    char *digits = xasprintf("%.*s", (int)r->token.len, r->token.at);
    int64_t number = 0;
    bool ok = parse_i64(digits, 0, INT64_MAX, &number) == 0 || render__fail(r, "the number %.30s is too large", digits);
    free(digits);
    return ok && render__next(r) ? json_integer(number) : NULL;
}

static json_t *parse_operand(struct render *r)
{
    json_t *value = NULL;
    if (render__is(r, "(")) {
        value = render__next(r) ? render__expression(r) : NULL;
        if (value && !render__take(r, ")")) {
            render__fail(r, "\")\" expected");
        }
    } else if (r->token.type == TOKEN_TEXT) {
        value = text_value(r);
        render__next(r);
    } else if (r->token.type == TOKEN_NUMBER) {
        value = number_value(r);
    } else if (r->token.type == TOKEN_NAME) {
        value = named_value(r);
    } else {
        render__fail(r, "expected a value");
    }
    if (value && r->err->code != STATUS_OK) {
        json_decref(value);
        value = NULL;
    }
    return value;
}

/* Applies |NAME and |NAME:ARGUMENT to `value`, which is released. */
static json_t *apply_filters(struct render *r, json_t *value)
{
    while (value && render__is(r, "|")) {
        json_t *argument = NULL, *result = NULL;
        char *name = NULL;
        if (render__next(r) && r->token.type == TOKEN_NAME) {
            name = xasprintf("%.*s", (int)r->token.len, r->token.at);
            bool ok = render__next(r);
            if (ok && render__take(r, ":")) {
                argument = parse_operand(r);
            }
            result = r->err->code == STATUS_OK ? filter__apply(r, name, value, argument) : NULL;
        } else {
            render__fail(r, "expected the name of a filter");
        }
        free(name);
        json_decref(argument);
        json_decref(value);
        value = result;
    }
    return value;
}

/* ---- operators ---- */

/* Releases both operands. */
static json_t *calculate(struct render *r, char op, json_t *a, json_t *b)
{
    int64_t x = value__integer(a), y = value__integer(b), result = 0;
    json_decref(a);
    json_decref(b);
    bool too_large = op == '*' ? ckd_mul(&result, x, y) : op == '+' ? ckd_add(&result, x, y) : ckd_sub(&result, x, y);
    if (too_large) {
        render__fail(r, "a number is too large");
        return NULL;
    }
    return json_integer(result);
}

static json_t *parse_product(struct render *r)
{
    json_t *value = apply_filters(r, parse_operand(r));
    while (value && render__take(r, "*")) {
        json_t *other = apply_filters(r, parse_operand(r));
        if (!other) {
            json_decref(value);
            return NULL;
        }
        value = calculate(r, '*', value, other);
    }
    return value;
}

static json_t *parse_sum(struct render *r)
{
    bool minus = render__is(r, "-");
    if (minus || render__is(r, "+")) {
        render__next(r);
    }
    bool negate = render__take(r, "not") || render__take(r, "!");
    json_t *value = parse_product(r);
    if (value && negate) {
        bool is_true = value__is_true(value);
        json_decref(value);
        value = json_boolean(!is_true);
    }
    if (value && minus) {
        value = calculate(r, '-', json_integer(0), value);
    }
    while (value && (render__is(r, "+") || render__is(r, "-"))) {
        char op = *r->token.at;
        json_t *other = render__next(r) ? parse_product(r) : NULL;
        if (!other) {
            json_decref(value);
            return NULL;
        }
        value = calculate(r, op, value, other);
    }
    return value;
}

static bool compare(const char *op, const json_t *a, const json_t *b)
{
    if (str_eq(op, "==")) {
        return json_equal(a, b) != 0;
    }
    if (str_eq(op, "!=") || str_eq(op, "<>")) {
        return json_equal(a, b) == 0;
    }
    if (str_eq(op, "in")) {
        return contains(b, a);
    }
    int64_t x = value__integer(a), y = value__integer(b);
    return *op == '<' ? x < y || (op[1] && x == y) : x > y || (op[1] && x == y);
}

/* Consumes and returns the next token if it is a comparison operator. Otherwise returns NULL. */
static const char *comparison_operator(struct render *r)
{
    static const char *const operators[] = {"==", "!=", "<>", "<=", ">=", "<", ">", "in"};
    for (size_t i = 0; i < countof(operators); i++) {
        if (render__take(r, operators[i])) {
            return operators[i];
        }
    }
    return NULL;
}

static json_t *parse_comparison(struct render *r)
{
    const char *op;
    json_t *value = parse_sum(r);
    while (value && (op = comparison_operator(r))) {
        json_t *other = parse_sum(r);
        bool is_true = other && compare(op, value, other);
        json_decref(value);
        value = other ? json_boolean(is_true) : NULL;
        json_decref(other);
    }
    return value;
}

json_t *render__expression(struct render *r)
{
    if (++r->depth > RENDER_DEPTH_MAX) {
        render__fail(r, "an expression is nested deeper than %d levels", RENDER_DEPTH_MAX);
        return NULL;
    }
    json_t *value = parse_comparison(r);
    bool both = render__is(r, "and") || render__is(r, "&&");
    if (value && (both || render__is(r, "or") || render__is(r, "||"))) {
        json_t *other = render__next(r) ? render__expression(r) : NULL;
        bool one = value__is_true(value), two = other && value__is_true(other);
        json_decref(value);
        value = other ? json_boolean(both ? one && two : one || two) : NULL;
        json_decref(other);
    }
    r->depth--;
    if (value && r->err->code != STATUS_OK) { /* reading the next token failed */
        json_decref(value);
        value = NULL;
    }
    return value;
}
