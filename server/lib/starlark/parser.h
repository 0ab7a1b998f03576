/* What parse.c (statements) and expression.c share: the present token, and the nodes made of it. */
#ifndef COVEY_SERVER_STARLARK_PARSER_H
#define COVEY_SERVER_STARLARK_PARSER_H

#include "tree.h"

struct parser {
    struct scanner scanner;
    struct starlark *run;
    const struct token *token;
    uint32_t definitions; /* so far */
};

/* parse.c */
void parser__next(struct parser *parser);
bool parser__is(const struct parser *parser, const char *symbol);
/* The last line of a text may lack its newline; the end of its block or of the text follows instead. */
bool parser__at_line_end(const struct parser *parser);
bool parser__take(struct parser *parser, const char *symbol); /* goes on when it is this one */
void parser__expect(struct parser *parser, const char *symbol);
_Noreturn void parser__unexpected(struct parser *parser, const char *want);
/* The present token as errors call it. */
const char *parser__describe(const struct parser *parser, char text[16]);
struct text *parser__take_name(struct parser *parser);
struct node *parser__name(struct parser *parser);
struct node *parser__node(struct parser *parser, enum node_type type, struct place place, struct place start);
struct definition *parser__definition(struct parser *parser, const char *name, struct place place);

/* expression.c */
struct node *expression__parse(struct parser *parser, bool in_brackets);
struct node *expression__test(struct parser *parser); /* without a tuple that has no brackets */
struct node *expression__loop_variables(struct parser *parser);
void expression__parameters(struct parser *parser, struct definition *definition, const char *end);
/* Whether the token is an operator with "=", such as "+=". */
bool expression__assigns(const struct parser *parser, uint8_t *operation);

#endif
