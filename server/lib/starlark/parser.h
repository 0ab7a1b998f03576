/* Shared by parse.c (statements) and expression.c: the current token, and the creation of nodes. */
#ifndef COVEY_SERVER_STARLARK_PARSER_H
#define COVEY_SERVER_STARLARK_PARSER_H

#include "tree.h"

struct parser {
    struct scanner scanner;
    struct starlark *run;
    const struct token *token;
    uint32_t definitions; /* the number so far */
};

/* parse.c */
void parser__next(struct parser *parser);
bool parser__is(const struct parser *parser, const char *symbol);
/* The last line may lack its newline. The end of its block or of the text then follows instead. */
bool parser__at_line_end(const struct parser *parser);
bool parser__take(struct parser *parser, const char *symbol); /* consumes the token if it matches */
void parser__expect(struct parser *parser, const char *symbol);
[[noreturn]] void parser__unexpected(struct parser *parser, const char *want);
/* Describes the current token for an error message. */
const char *parser__describe(const struct parser *parser, char text[16]);
struct text *parser__take_name(struct parser *parser);
struct node *parser__name(struct parser *parser);
struct node *parser__node(struct parser *parser, enum node_type type, struct place place, struct place start);
struct definition *parser__definition(struct parser *parser, const char *name, struct place place);

/* expression.c */
struct node *expression__parse(struct parser *parser, bool in_brackets);
struct node *expression__test(struct parser *parser); /* does not accept a tuple without parentheses */
struct node *expression__loop_variables(struct parser *parser);
void expression__parameters(struct parser *parser, struct definition *definition, const char *end);
/* Whether the token is an operator with "=", such as "+=". */
bool expression__assigns(const struct parser *parser, uint8_t *operation);

#endif
