/* The syntax tree. parse.c and expression.c build it, resolve.c completes it, and evaluate.c walks it without changing
 * it. */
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
    TOKEN_RESERVED, /* a reserved word */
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
    unsigned brackets;  /* open brackets; line ends and indentation are ignored inside them */
    bool line_start;
    uint32_t *indents;
    size_t indent_count, indent_size;
    size_t outdents; /* pending outdent tokens */
    struct token token;
};
void scan__begin(struct scanner *scanner, struct starlark *run, const char *text, size_t len);
void scan__next(struct scanner *scanner);

enum node_type {
    NODE_CONSTANT,
    NODE_NAME,  /* resolve.c turns it into one of the next four, or into a constant */
    NODE_LOCAL, /* a variable in the frame */
    NODE_CELL,  /* the same, but inner functions also use it */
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
    struct place place; /* the position for errors: an operator, a bracket or a dot */
    struct place start;
    union {
        value_t constant;
        struct {
            struct text *text;
            struct node *next; /* the next use of the same variable */
            uint32_t slot;
        } name;
        struct {
            struct node *a, *b, *c, *d; /* in source order; in a slice, b, c and d may be NULL */
        } part;
        struct block list; /* for a dict: key, value, key, …; errors use `colons` instead of the value's `place` */
        struct {
            struct block items;
            struct place *colons;
        } dict;
        struct {
            struct node *function;
            struct block arguments; /* positional, then named */
            struct text **names;
            uint32_t named;
            struct node *list, *dict; /* *list, **dict */
        } call;
        struct {
            struct node *of;
            struct text *name;
            const struct method *methods[5]; /* the method of that name for a string, bytes, list, dict and set */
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
    struct node *standard; /* its default, or NULL if it is required */
    struct place place;
};

/* Where an inner function finds a variable of an outer one at the time that it is created. */
struct capture {
    bool from_outer; /* a cell that the outer function itself captured; otherwise it is in its frame */
    uint32_t slot;
};

/* A function in the source. The top level is also one. */
struct definition {
    const char *name;
    uint32_t number;
    struct place place;           /* of the first operation; errors in arguments are reported there */
    struct parameter *parameters; /* positional, keyword-only, *list, **dict: the order of their slots in the frame */
    uint32_t positional, by_name, required; /* `required` counts only positional ones */
    bool has_list, has_dict;
    uint32_t default_count; /* for all except the `required` positional ones */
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
/* resolve.c: resolves every name, and refuses what the dialect omits. */
void resolve__program(struct starlark *run, struct starlark_program *program, struct definition *top,
                      const struct starlark_function *functions, size_t function_count);
/* evaluate.c */
value_t evaluate__function(struct starlark *run, const struct function *function, value_t *slots, struct frame *frame);

#endif
