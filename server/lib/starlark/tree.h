/* The tree that parse.c and expression.c make of a text, resolve.c completes and evaluate.c walks. It never changes after that. */
#ifndef COVEY_SERVER_STARLARK_TREE_H
#define COVEY_SERVER_STARLARK_TREE_H

#include "core.h"

enum token_type {
    TOKEN_END,
    TOKEN_NEWLINE,
    TOKEN_INDENT,
    TOKEN_OUTDENT,
    TOKEN_NAME,
    TOKEN_INT,
    TOKEN_FLOAT,
    TOKEN_STRING,
    TOKEN_BYTES,
    TOKEN_RESERVED, /* a word that the language keeps for itself */
    TOKEN_SYMBOL    /* an operator, a bracket or a keyword */
};

struct token {
    enum token_type type;
    struct place start, end;
    char symbol[9];
    struct text *name;
    value_t value; /* of a literal */
};

struct scanner {
    struct starlark *run;
    const char *at, *end;
    struct place place; /* of `at` */
    unsigned brackets;  /* open ones: lines and indentation do not count within */
    bool line_start;
    uint32_t *indents;
    size_t indent_count, indent_size;
    size_t outdents; /* that are still to be told */
    struct token token;
};
void scan__begin(struct scanner *scanner, struct starlark *run, const char *text, size_t len);
void scan__next(struct scanner *scanner);

enum node_type {
    NODE_CONSTANT,
    NODE_NAME,  /* until resolve.c makes one of the next four, or a constant, of it */
    NODE_LOCAL, /* a variable in the frame */
    NODE_CELL,  /* the same, but inner functions use it, too */
    NODE_OUTER, /* a cell of an outer function */
    NODE_GLOBAL,
    NODE_LIST,
    NODE_TUPLE,
    NODE_DICT,
    NODE_COMPREHENSION,
    NODE_LAMBDA,
    NODE_UNARY,
    NODE_NOT,
    NODE_BINARY,
    NODE_AND,
    NODE_OR,
    NODE_CONDITIONAL,
    NODE_CALL,
    NODE_DOT,
    NODE_INDEX,
    NODE_SLICE,
    /* Statements. */
    NODE_EXPRESSION,
    NODE_ASSIGN,
    NODE_ASSIGN_OPERATOR,
    NODE_IF,
    NODE_FOR,
    NODE_WHILE,
    NODE_DEF,
    NODE_RETURN,
    NODE_BREAK,
    NODE_CONTINUE,
    NODE_PASS,
    NODE_LOAD
};

struct block {
    struct node **items;
    uint32_t len, size;
};

/* `for target in value`, or `if value` without a target. */
struct clause {
    struct node *target, *value;
    struct place place;
};

struct node {
    uint8_t type;       /* enum node_type */
    uint8_t operation;  /* enum operator, or the character of a unary one */
    bool in_brackets;   /* (x) */
    struct place place; /* what errors name: an operator, a bracket, a dot */
    struct place start;
    union {
        value_t constant;
        struct {
            struct text *text;
            struct node *next; /* that means the same variable */
            uint32_t slot;
        } name;
        struct {
            struct node *a, *b, *c, *d; /* in the order of the text; of a slice b, c and d may be NULL */
        } part;
        struct block list; /* of a dict: key, value, key, …; `place` of the value's node is not used, see `colons` */
        struct {
            struct block items;
            struct place *colons;
        } dict;
        struct {
            struct node *function;
            struct block arguments; /* by position, then by name */
            struct text **names;
            uint32_t named;
            struct node *list, *dict; /* *list, **dict */
        } call;
        struct {
            struct node *of;
            struct text *name;
            const struct method *methods[5]; /* what it means for a string, bytes, list, dict, set */
        } dot;
        struct {
            struct node *key, *item; /* `key` only for a dict */
            struct clause *clauses;
            uint32_t clause_count;
        } comprehension;
        struct {
            struct node *target, *value; /* of `for`; a condition is in `value` */
            struct block body, otherwise;
        } compound;
        struct {
            struct definition *definition;
            struct node *target; /* the name that a `def` assigns */
        } function;
        struct block load; /* names */
    } as;
};

struct parameter {
    struct text *name;
    struct node *standard; /* its default; NULL: required */
    struct place place;
};

/* Where an inner function finds a variable of an outer one when it is made. */
struct capture {
    bool from_outer; /* a cell that the outer function itself was given; else in its frame */
    uint32_t slot;
};

/* A function of the text; the top level is one, too. */
struct definition {
    const char *name;
    uint32_t number;
    struct place place;           /* of what is evaluated first; errors of arguments name it */
    struct parameter *parameters; /* by position, by name only, *list, **dict: as their variables in the frame */
    uint32_t positional, by_name, required; /* `required` of the positional ones */
    bool has_list, has_dict;
    uint32_t default_count; /* of all that are not `required` by position */
    uint32_t slot_count;
    uint32_t *cells; /* variables that inner functions use */
    uint32_t cell_count;
    struct capture *outer;
    uint32_t outer_count;
    struct block body;
};

static inline uint32_t definition__parameter_count(const struct definition *definition)
{
    return definition->positional + definition->by_name + definition->has_list + definition->has_dict;
}

void block__add(struct starlark *run, struct block *block, struct node *node);
/* parse.c */
struct definition *parse__text(struct starlark *run, const char *text, size_t len);
/* resolve.c: finds what every name means, and refuses what the dialect does not have. */
void resolve__program(struct starlark *run, struct starlark_program *program, struct definition *top,
                      const struct starlark_function *functions, size_t function_count);
/* evaluate.c */
value_t evaluate__function(struct starlark *run, const struct function *function, value_t *slots, struct frame *frame);

#endif
