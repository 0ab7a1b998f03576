/* Between render.c (tags), expression.c and filters.c. A value is a JSON value, null for what is not defined; the caller releases it. */
#ifndef COVEY_SERVER_TEMPLATES_RENDER_PRIVATE_H
#define COVEY_SERVER_TEMPLATES_RENDER_PRIVATE_H

#include "render.h"

enum token_type { TOKEN_END, TOKEN_NAME, TOKEN_TEXT, TOKEN_NUMBER, TOKEN_SYMBOL };

struct token {
    enum token_type type;
    const char *at; /* of a text: behind its quotation mark */
    size_t len;
};

struct render {
    const char *text, *at, *end;
    struct token token; /* the present one, inside of {{ }} and {% %} */
    json_t *variables;
    struct buf *out;
    unsigned steps, depth;
    struct error *err;
};

/* Fails with the line; returns false. */
bool render__fail(struct render *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Every step counts, and how much text it looks at or makes. */
bool render__spend(struct render *r, size_t bytes);
/* Reads the next token; an end is "}}" or "%}", with "-" before it or not. */
bool render__next(struct render *r);
bool render__is(const struct render *r, const char *word); /* a name or symbol */
bool render__take(struct render *r, const char *word);     /* goes on if it is; a failure shows in err */

/* The value of what comes next, up to the first token that does not belong to it; NULL after a failure. */
json_t *render__expression(struct render *r);

bool value__is_true(const json_t *value);
int64_t value__integer(const json_t *value);
/* Its text, added to `out`. */
void value__print(const json_t *value, struct buf *out);
/* VALUE|NAME:ARGUMENT; `argument` may be NULL. */
json_t *filter__apply(struct render *r, const char *name, const json_t *value, const json_t *argument);

#endif
