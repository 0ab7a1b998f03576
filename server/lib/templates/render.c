/* The tags. A template is interpreted in place, without compiling it: a loop jumps back to its body, and a branch that
 * is not taken is parsed without effect. */
#include "render_private.h"
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TAG_NAME_MAX = 32 };

bool render__fail(struct render *r, const char *fmt, ...)
{
    unsigned line = 1;
    va_list args;
    if (r->err->code != STATUS_OK) {
        return false; /* keep the first error */
    }
    for (const char *p = r->text; p < r->at; p++) {
        line += *p == '\n';
    }
    va_start(args, fmt);
    error_vset(r->err, STATUS_INVALID_ARGUMENT, fmt, args);
    va_end(args);
    error_prefix(r->err, "line %u", line);
    return false;
}

bool render__spend(struct render *r, size_t bytes)
{
    r->steps += 1 + bytes / RENDER_STEP_BYTES;
    return r->steps <= RENDER_STEPS_MAX || render__fail(r, "the template takes more than %d steps", RENDER_STEPS_MAX);
}

static bool add_text(struct render *r, const char *text, size_t len)
{
    if (len > RENDER_OUTPUT_BYTES_MAX - r->out->len) {
        return render__fail(r, "the result is larger than %d bytes", RENDER_OUTPUT_BYTES_MAX);
    }
    buf_add(r->out, text, len);
    return true;
}

/* ---- blocks ---- */

static bool starts_with_mark(const struct render *r, const char *mark)
{
    return (size_t)(r->end - r->at) >= 2 && memcmp(r->at, mark, 2) == 0;
}

/* Moves past the current token, which must end a tag or variable. A "-" before it strips the following white space. */
static bool close_mark(struct render *r, const char *mark)
{
    if (!render__is(r, mark)) {
        return render__fail(r, "\"%s\" expected, not \"%.*s\"", mark, (int)(r->token.len < 50 ? r->token.len : 50),
                            r->token.at);
    }
    if (r->token.at[-1] == '-') {
        while (r->at < r->end && isspace((unsigned char)*r->at)) {
            r->at++;
        }
    }
    return true;
}

/* Copies the text up to the next tag, variable or comment. */
static bool render_text(struct render *r, bool active)
{
    const char *begin = r->at;
    while (r->at < r->end && !starts_with_mark(r, "{{") && !starts_with_mark(r, "{%") && !starts_with_mark(r, "{#")) {
        r->at++;
    }
    const char *end = r->at;
    bool trim = r->end - r->at > 2 && r->at[2] == '-' && r->at[1] != '#';
    while (trim && end > begin && isspace((unsigned char)end[-1])) {
        end--;
    }
    return render__spend(r, (size_t)(r->at - begin)) && (!active || add_text(r, begin, (size_t)(end - begin)));
}

static bool open_mark(struct render *r)
{
    r->at += 2;
    if (r->at < r->end && *r->at == '-') {
        r->at++;
    }
    return render__next(r);
}

static bool skip_tokens(struct render *r, const char *mark)
{
    while (r->token.type != TOKEN_END) {
        if (!render__next(r)) {
            return false;
        }
    }
    return close_mark(r, mark);
}

static bool render_variable(struct render *r, bool active)
{
    if (!open_mark(r)) {
        return false;
    }
    if (!active) {
        return skip_tokens(r, "}}");
    }
    json_t *value = render__expression(r);
    struct buf text = {0};
    if (value) {
        value__print(value, &text);
    }
    bool ok = value && close_mark(r, "}}") && add_text(r, text.data ? text.data : "", text.len);
    buf_free(&text);
    json_decref(value);
    return ok;
}

static bool skip_comment(struct render *r)
{
    const char *end = memmem(r->at, (size_t)(r->end - r->at), "#}", 2);
    if (!end) {
        return render__fail(r, "a comment is not closed");
    }
    r->at = end + 2;
    return true;
}

static bool run_tag(struct render *r, const char *name, bool active);

/* Reads the name of the tag that begins here. The token after it becomes the current one. */
static bool tag_name(struct render *r, char name[TAG_NAME_MAX])
{
    if (!open_mark(r)) {
        return false;
    }
    if (r->token.type != TOKEN_NAME || r->token.len >= TAG_NAME_MAX) {
        return render__fail(r, "expected the name of a tag");
    }
    snprintf(name, TAG_NAME_MAX, "%.*s", (int)r->token.len, r->token.at);
    return render__next(r);
}

/* Renders up to a tag whose name is in `ends` ("|else|endif|"), or to the end if that is NULL. The name is stored in
 * `found`, and the tag's other tokens are left unread. */
static bool render_block(struct render *r, bool active, const char *ends, char found[TAG_NAME_MAX])
{
    if (++r->depth > RENDER_DEPTH_MAX) {
        return render__fail(r, "blocks are nested deeper than %d levels", RENDER_DEPTH_MAX);
    }
    while (render_text(r, active) && r->at < r->end) {
        char name[TAG_NAME_MAX], wanted[TAG_NAME_MAX + 2];
        if (!starts_with_mark(r, "{%")) {
            if (starts_with_mark(r, "{{") ? !render_variable(r, active) : !skip_comment(r)) {
                return false;
            }
            continue;
        }
        if (!tag_name(r, name)) {
            return false;
        }
        snprintf(wanted, sizeof(wanted), "|%s|", name);
        if (ends && strstr(ends, wanted)) {
            memcpy(found, name, sizeof(name));
            r->depth--;
            return true;
        }
        if (!run_tag(r, name, active)) {
            return false;
        }
    }
    r->depth--;
    return r->err->code == STATUS_OK && (!ends || render__fail(r, "a block is not closed: expected one of %s", ends));
}

/* ---- tags; each function starts after the tag's name ---- */

static bool tag_if(struct render *r, bool active)
{
    char found[TAG_NAME_MAX] = "if";
    bool done = !active; /* a branch was taken, or none may be */
    while (!str_eq(found, "endif")) {
        bool is_else = str_eq(found, "else"), take = !done && is_else;
        if (done || is_else) {
            if (!skip_tokens(r, "%}")) {
                return false;
            }
        } else {
            json_t *value = render__expression(r);
            take = value && value__is_true(value);
            json_decref(value);
            if (!value || !close_mark(r, "%}")) {
                return false;
            }
        }
        done = done || take;
        if (!render_block(r, take, is_else ? "|endif|" : "|elif|else|endif|", found)) {
            return false;
        }
    }
    return close_mark(r, "%}");
}

static bool take_name(struct render *r, char name[TAG_NAME_MAX])
{
    if (r->token.type != TOKEN_NAME || r->token.len >= TAG_NAME_MAX) {
        return render__fail(r, "expected the name of a variable");
    }
    snprintf(name, TAG_NAME_MAX, "%.*s", (int)r->token.len, r->token.at);
    return render__next(r);
}

static bool tag_set(struct render *r)
{
    char name[TAG_NAME_MAX];
    if (!take_name(r, name)) {
        return false;
    }
    if (!render__take(r, "=")) {
        return render__fail(r, "\"=\" expected");
    }
    json_t *value = render__expression(r);
    if (value) {
        json_object_set_new(r->variables, name, value);
    }
    return value && close_mark(r, "%}");
}

struct loop {
    char first[TAG_NAME_MAX], second[TAG_NAME_MAX]; /* the loop's variables; `second` is "" if there is only one */
    const char *body;
    size_t count, index;
};

static bool loop_body(struct render *r, struct loop *loop, const json_t *first, const json_t *second, char *found)
{
    json_object_set(r->variables, loop->first, (json_t *)(uintptr_t)first);
    if (*loop->second) {
        json_object_set(r->variables, loop->second, (json_t *)(uintptr_t)second);
    }
    json_t *state =
        json_pack("{s:I, s:I, s:b, s:b}", "Counter", (json_int_t)loop->index + 1, "Counter0", (json_int_t)loop->index,
                  "First", loop->index == 0, "Last", loop->index + 1 == loop->count);
    json_object_set_new(r->variables, "forloop", state);
    loop->index++;
    r->at = loop->body;
    return render_block(r, true, "|empty|endfor|", found);
}

static int by_text(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Keys are sorted, so that every start produces the same output. */
static bool loop_map(struct render *r, struct loop *loop, json_t *map, char *found)
{
    const char **keys = xcalloc(loop->count + 1, sizeof(*keys)), *key;
    json_t *value;
    size_t n = 0;
    json_object_foreach(map, key, value)
    {
        keys[n++] = key;
    }
    qsort(keys, n, sizeof(*keys), by_text);
    bool ok = true;
    for (size_t i = 0; i < n && ok; i++) {
        json_t *name = json_string(keys[i]);
        ok = loop_body(r, loop, name, json_object_get(map, keys[i]), found);
        json_decref(name);
    }
    free(keys);
    return ok;
}

static bool loop_list(struct render *r, struct loop *loop, const json_t *list, char *found)
{
    bool ok = true;
    for (size_t i = 0; i < loop->count && ok; i++) {
        json_t *item = json_array_get(list, i), *pair = json_is_array(item) ? item : NULL;
        ok = loop_body(r, loop, *loop->second ? json_array_get(pair, 0) : item, json_array_get(pair, 1), found);
    }
    return ok;
}

static bool run_loop(struct render *r, struct loop *loop, json_t *over)
{
    char found[TAG_NAME_MAX] = "";
    json_t *outer = json_copy(r->variables);
    bool is_map = json_is_object(over);
    loop->count = is_map ? json_object_size(over) : json_array_size(over);
    bool ok = is_map ? loop_map(r, loop, over, found) : loop_list(r, loop, over, found);
    json_decref(r->variables);
    r->variables = outer;
    if (ok && loop->count == 0) {
        ok = render_block(r, false, "|empty|endfor|", found);
    }
    if (ok && str_eq(found, "empty")) {
        ok = close_mark(r, "%}") && render_block(r, loop->count == 0, "|endfor|", found);
    }
    return ok && close_mark(r, "%}");
}

static bool tag_for(struct render *r)
{
    struct loop loop = {0};
    if (!take_name(r, loop.first) || (render__take(r, ",") && !take_name(r, loop.second))) {
        return false;
    }
    if (!render__take(r, "in")) {
        return render__fail(r, "\"in\" expected");
    }
    json_t *over = render__expression(r);
    bool ok = over && close_mark(r, "%}");
    loop.body = r->at;
    ok = ok && run_loop(r, &loop, over);
    json_decref(over);
    return ok;
}

/* A block whose tag has no effect of its own, or that is parsed without effect. */
static bool tag_block(struct render *r, bool active, const char *end)
{
    char found[TAG_NAME_MAX];
    return skip_tokens(r, "%}") && render_block(r, active, end, found) && close_mark(r, "%}");
}

/* Its content need not be valid. */
static bool tag_comment(struct render *r)
{
    char name[TAG_NAME_MAX] = "";
    while (skip_tokens(r, "%}") && !str_eq(name, "endcomment")) {
        const char *tag = memmem(r->at, (size_t)(r->end - r->at), "{%", 2);
        if (!tag) {
            return render__fail(r, "a comment is not closed");
        }
        r->at = tag;
        if (!tag_name(r, name)) {
            return false;
        }
    }
    return r->err->code == STATUS_OK;
}

static bool run_tag(struct render *r, const char *name, bool active)
{
    if (str_eq(name, "if")) {
        return tag_if(r, active);
    }
    if (str_eq(name, "for")) {
        return active ? tag_for(r) : tag_block(r, false, "|endfor|");
    }
    if (str_eq(name, "comment")) {
        return tag_comment(r);
    }
    if (str_eq(name, "autoescape")) {
        return tag_block(r, active, "|endautoescape|");
    }
    if (str_eq(name, "set")) {
        return active ? tag_set(r) : skip_tokens(r, "%}");
    }
    if (str_eq(name, "empty") && !active) {
        return skip_tokens(r, "%}"); /* the loop is not executed */
    }
    return render__fail(r, "the tag \"%s\" is not supported", name);
}

int template_render(const char *text, size_t len, const json_t *variables, struct buf *out, struct error *err)
{
    struct error why = ERROR_INIT;
    if (len > RENDER_TEXT_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the template is larger than %d bytes", RENDER_TEXT_BYTES_MAX);
    }
    if (!utf8_valid(text, len)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the template is not valid UTF-8");
    }
    struct buf mine = {0};
    struct render r = {.text = text, .at = text, .end = text + len, .out = &mine, .err = &why};
    r.variables = json_copy((json_t *)(uintptr_t)variables); /* "set" and "for" add to it */
    if (render_block(&r, true, NULL, NULL)) {
        buf_add(out, mine.data ? mine.data : "", mine.len);
    }
    json_decref(r.variables);
    buf_free(&mine);
    if (why.code != STATUS_OK) {
        *err = why;
    }
    return (int)why.code;
}
