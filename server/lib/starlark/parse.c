/* Parses statements. An error's position is the end of the unexpected token, or its start if an expression was
 * expected, as in the Go implementation. */
#include "parser.h"
#include <stdcountof.h>
#include <stdio.h>

static void parse_statement(struct parser *parser, struct block *block);

void parser__next(struct parser *parser)
{
    scan__next(&parser->scanner);
}

bool parser__is(const struct parser *parser, const char *symbol)
{
    return parser->token->type == TOKEN_SYMBOL && strcmp(parser->token->symbol, symbol) == 0;
}

bool parser__at_line_end(const struct parser *parser)
{
    return parser->token->type == TOKEN_NEWLINE || parser->token->type == TOKEN_OUTDENT ||
           parser->token->type == TOKEN_END;
}

bool parser__take(struct parser *parser, const char *symbol)
{
    if (!parser__is(parser, symbol)) {
        return false;
    }
    parser__next(parser);
    return true;
}

static bool is_word(const char *symbol)
{
    return symbol[0] >= 'a' && symbol[0] <= 'z';
}

const char *parser__describe(const struct parser *parser, char text[16])
{
    static const char *const names[] = {
        [TOKEN_END] = "end of file",        [TOKEN_NEWLINE] = "newline",       [TOKEN_INDENT] = "indent",
        [TOKEN_OUTDENT] = "outdent",        [TOKEN_NAME] = "identifier",       [TOKEN_INT] = "int literal",
        [TOKEN_FLOAT] = "float literal",    [TOKEN_STRING] = "string literal", [TOKEN_BYTES] = "bytes literal",
        [TOKEN_RESERVED] = "illegal token",
    };
    const struct token *token = parser->token;
    if (token->type != TOKEN_SYMBOL) {
        return names[token->type];
    }
    snprintf(text, 16, is_word(token->symbol) ? "%s" : "'%s'", token->symbol);
    return text;
}

[[noreturn]] void parser__unexpected(struct parser *parser, const char *want)
{
    char text[16];
    run__refuse(parser->run, parser->token->end, "got %s, want %s", parser__describe(parser, text), want);
}

void parser__expect(struct parser *parser, const char *symbol)
{
    char text[16];
    snprintf(text, sizeof(text), is_word(symbol) ? "%s" : "'%s'", symbol);
    if (!parser__take(parser, symbol)) {
        parser__unexpected(parser, text);
    }
}

void block__add(struct starlark *run, struct block *block, struct node *node)
{
    if (block->len == block->size) {
        uint32_t size = block->size == 0 ? 4 : block->size * 2;
        struct node **items = run__block(run, size * sizeof(struct node *));
        if (block->len > 0) {
            memcpy(items, block->items, block->len * sizeof(struct node *));
        }
        run__release(run, block->items, block->size * sizeof(struct node *));
        block->items = items;
        block->size = size;
    }
    block->items[block->len++] = node;
}

struct node *parser__node(struct parser *parser, enum node_type type, struct place place, struct place start)
{
    struct node *node = run__allocate(parser->run, sizeof(*node));
    *node = (struct node){.type = (uint8_t)type, .place = place, .start = start};
    return node;
}

struct text *parser__take_name(struct parser *parser)
{
    if (parser->token->type != TOKEN_NAME) {
        run__refuse(parser->run, parser->token->end, "not an identifier");
    }
    struct text *name = parser->token->name;
    parser__next(parser);
    return name;
}

struct node *parser__name(struct parser *parser)
{
    struct node *node = parser__node(parser, NODE_NAME, parser->token->start, parser->token->start);
    node->as.name.text = parser__take_name(parser);
    return node;
}

struct definition *parser__definition(struct parser *parser, const char *name, struct place place)
{
    struct definition *definition = run__allocate(parser->run, sizeof(*definition));
    *definition = (struct definition){.name = name, .number = parser->definitions++, .place = place};
    return definition;
}

static void parse_suite(struct parser *parser, struct block *block)
{
    parser__expect(parser, ":");
    if (parser->token->type != TOKEN_NEWLINE) {
        parse_statement(parser, block);
        return;
    }
    parser__next(parser);
    if (parser->token->type != TOKEN_INDENT) {
        parser__unexpected(parser, "indent");
    }
    parser__next(parser);
    while (parser->token->type != TOKEN_OUTDENT && parser->token->type != TOKEN_END) {
        parse_statement(parser, block);
    }
    if (parser->token->type == TOKEN_OUTDENT) {
        parser__next(parser);
    }
}

static struct node *parse_def(struct parser *parser)
{
    struct place place = parser->token->start;
    struct node *node = parser__node(parser, NODE_DEF, place, place);
    parser__next(parser);
    struct node *target = parser__name(parser);
    const struct text *name = target->as.name.text;
    char *copy = run__allocate(parser->run, name->len + 1);
    memcpy(copy, name->at, name->len);
    copy[name->len] = '\0';
    struct definition *definition = parser__definition(parser, copy, place);
    parser__expect(parser, "(");
    expression__parameters(parser, definition, ")");
    parser__expect(parser, ")");
    parse_suite(parser, &definition->body);
    node->as.function.definition = definition;
    node->as.function.target = target;
    return node;
}

static struct node *parse_if(struct parser *parser)
{
    run__nest(parser->run);
    struct node *node = parser__node(parser, NODE_IF, parser->token->start, parser->token->start);
    parser__next(parser);
    node->as.compound.value = expression__test(parser);
    parse_suite(parser, &node->as.compound.body);
    if (parser__is(parser, "elif")) {
        block__add(parser->run, &node->as.compound.otherwise, parse_if(parser));
    } else if (parser__take(parser, "else")) {
        parse_suite(parser, &node->as.compound.otherwise);
    }
    return node;
}

static struct node *parse_loop(struct parser *parser)
{
    bool is_for = parser__is(parser, "for");
    struct node *node =
        parser__node(parser, is_for ? NODE_FOR : NODE_WHILE, parser->token->start, parser->token->start);
    parser__next(parser);
    if (is_for) {
        node->as.compound.target = expression__loop_variables(parser);
        parser__expect(parser, "in");
        node->as.compound.value = expression__parse(parser, false);
    } else {
        node->as.compound.value = expression__test(parser);
    }
    parse_suite(parser, &node->as.compound.body);
    return node;
}

static void parse_loaded_name(struct parser *parser, struct node *load)
{
    const struct token *token = parser->token;
    struct node *name = parser__node(parser, NODE_NAME, token->start, token->start);
    if (token->type == TOKEN_NAME) {
        name->as.name.text = parser__take_name(parser);
        parser__expect(parser, "=");
        if (token->type != TOKEN_STRING) {
            run__refuse(parser->run, token->end, "original name of loaded symbol must be quoted: %.*s=\"originalname\"",
                        (int)name->as.name.text->len, name->as.name.text->at);
        }
    } else if (token->type == TOKEN_STRING) {
        name->as.name.text = as_text(token->value);
    } else {
        char text[16];
        run__refuse(parser->run, token->end, "load operand must be \"name\" or localname=\"name\" (got %s)",
                    parser__describe(parser, text));
    }
    const struct text *original = as_text(token->value);
    if (original->len > 0 && original->at[0] == '_') {
        run__refuse(parser->run, (struct place){token->start.line, token->start.column + 1},
                    "load: names with leading underscores are not exported: %.*s", (int)original->len, original->at);
    }
    parser__next(parser);
    block__add(parser->run, &load->as.load, name);
}

static struct node *parse_load(struct parser *parser)
{
    struct node *node = parser__node(parser, NODE_LOAD, parser->token->start, parser->token->start);
    parser__next(parser);
    struct place bracket = parser->token->start;
    parser__expect(parser, "(");
    if (parser->token->type != TOKEN_STRING) {
        run__refuse(parser->run, parser->token->end, "first operand of load statement must be a string literal");
    }
    parser__next(parser);
    while (!parser__is(parser, ")") && parser->token->type != TOKEN_END) {
        parser__expect(parser, ",");
        if (parser__is(parser, ")")) {
            break;
        }
        parse_loaded_name(parser, node);
    }
    parser__expect(parser, ")");
    if (node->as.load.len == 0) {
        run__refuse(parser->run, bracket, "load statement must import at least 1 symbol");
    }
    return node;
}

static struct node *parse_simple(struct parser *parser)
{
    static const struct {
        char word[9];
        enum node_type type;
    } words[] = {{"break", NODE_BREAK}, {"continue", NODE_CONTINUE}, {"pass", NODE_PASS}};
    struct place place = parser->token->start;
    for (size_t i = 0; i < countof(words); i++) {
        if (parser__take(parser, words[i].word)) {
            return parser__node(parser, words[i].type, place, place);
        }
    }
    if (parser__is(parser, "load")) {
        return parse_load(parser);
    }
    struct node *node = parser__node(parser, NODE_EXPRESSION, place, place);
    if (parser__take(parser, "return")) {
        node->type = NODE_RETURN;
        if (!parser__at_line_end(parser) && !parser__is(parser, ";")) {
            node->as.part.a = expression__parse(parser, false);
        }
        return node;
    }
    node->as.part.a = expression__parse(parser, false);
    if (expression__assigns(parser, &node->operation)) {
        node->type = NODE_ASSIGN_OPERATOR;
    } else if (parser__is(parser, "=")) {
        node->type = NODE_ASSIGN;
    } else {
        return node;
    }
    node->place = parser->token->start;
    parser__next(parser);
    node->as.part.b = expression__parse(parser, false);
    return node;
}

static void parse_statement(struct parser *parser, struct block *block)
{
    run__nest(parser->run);
    struct node *compound = parser__is(parser, "def")                                  ? parse_def(parser)
                            : parser__is(parser, "if")                                 ? parse_if(parser)
                            : parser__is(parser, "for") || parser__is(parser, "while") ? parse_loop(parser)
                                                                                       : NULL;
    if (compound != NULL) {
        block__add(parser->run, block, compound);
        return;
    }
    do {
        block__add(parser->run, block, parse_simple(parser));
    } while (parser__take(parser, ";") && !parser__at_line_end(parser));
    if (parser->token->type == TOKEN_NEWLINE) {
        parser__next(parser);
    } else if (!parser__at_line_end(parser)) {
        parser__unexpected(parser, "newline");
    }
}

struct definition *parse__text(struct starlark *run, const char *text, size_t len)
{
    struct parser parser = {.run = run, .token = &parser.scanner.token};
    struct definition *top = parser__definition(&parser, "<toplevel>", (struct place){1, 1});
    scan__begin(&parser.scanner, run, text, len);
    while (parser.token->type != TOKEN_END) {
        if (parser.token->type == TOKEN_NEWLINE) {
            parser__next(&parser);
        } else {
            parse_statement(&parser, &top->body);
        }
    }
    return top;
}
