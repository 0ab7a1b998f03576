/* Shared by render.c (tags), expression.c and filters.c. Values are JSON values, with null for undefined. The caller
 * releases them. */
#ifndef COVEY_SERVER_TEMPLATES_RENDER_PRIVATE_H
#define COVEY_SERVER_TEMPLATES_RENDER_PRIVATE_H

#include "render.h"

enum token_type { TOKEN_END, TOKEN_NAME, TOKEN_TEXT, TOKEN_NUMBER, TOKEN_SYMBOL };

struct token {
    enum token_type type;
    const char *at; /* for a string, after its quotation mark */
    size_t len;
};

struct render {
    const char *text, *at, *end;
    struct token token; /* the current token inside {{ }} or {% %} */
    json_t *variables;
    struct buf *out;
    unsigned steps, depth;
    struct error *err;
};

/* Sets an error with the line number, and returns false. */
bool render__fail(struct render *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Counts one step, and the text that it reads or produces. */
bool render__spend(struct render *r, size_t bytes);
/* Reads the next token. An end token is "}}" or "%}", optionally after "-". */
bool render__next(struct render *r);
bool render__is(const struct render *r, const char *word); /* a name or symbol */
/* consumes the token if it matches; check err for a failure */
bool render__take(struct render *r, const char *word);

/* Evaluates the next expression, up to the first token that is not part of it. Returns NULL on failure. */
json_t *render__expression(struct render *r);

bool value__is_true(const json_t *value);
int64_t value__integer(const json_t *value);
/* Appends the value's text to `out`. */
void value__print(const json_t *value, struct buf *out);
/* VALUE|NAME:ARGUMENT; `argument` may be NULL. */
json_t *filter__apply(struct render *r, const char *name, const json_t *value, const json_t *argument);

#endif
