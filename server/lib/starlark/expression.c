/* Parses expressions. An error's position is the end of the unexpected token, or its start if an expression was
 * expected, as in the Go implementation. */
#include "parser.h"
#include <stdcountof.h>
#include <stdio.h>

/* Operator precedence, lowest first. */
enum binding {
    BINDS_OR,
    BINDS_AND,
    BINDS_NOT,
    BINDS_COMPARISON,
    BINDS_BIT_OR,
    BINDS_BIT_XOR,
    BINDS_BIT_AND,
    BINDS_SHIFT,
    BINDS_SUM,
    BINDS_PRODUCT
};

static struct node *parse_binary(struct parser *parser, enum binding least);

[[noreturn]] static void no_expression(struct parser *parser)
{
    char text[16];
    run__refuse(parser->run, parser->token->start, "got %s, want primary expression", parser__describe(parser, text));
}

/* Functions. */

[[noreturn]] static void bad_parameter(struct parser *parser, struct place place, const char *why)
{
    run__refuse(parser->run, place, "%s", why);
}

struct parameters {
    struct parameter *items;
    uint32_t len, size;
};

static void parameter_add(struct parser *parser, struct parameters *parameters, struct parameter parameter)
{
    if (parameters->len == parameters->size) {
        uint32_t size = parameters->size == 0 ? 4 : parameters->size * 2;
        struct parameter *items = run__allocate(parser->run, size * sizeof(*items));
        if (parameters->len > 0) {
            memcpy(items, parameters->items, parameters->len * sizeof(*items));
        }
        parameters->items = items;
        parameters->size = size;
    }
    parameters->items[parameters->len++] = parameter;
}

/* Parses up to `end`, which is not consumed. The order in the frame is: positional, keyword-only, *list, **dict. */
void expression__parameters(struct parser *parser, struct definition *definition, const char *end)
{
    struct parameters parameters = {0};
    struct parameter list = {0}, dict = {0};
    struct place star = {0};
    bool any = false, optional = false, behind_star = false;
    while (!parser__is(parser, end) && parser->token->type != TOKEN_END) {
        if (any) {
            parser__expect(parser, ",");
        }
        if (parser__is(parser, end)) {
            break;
        }
        any = true;
        struct place place = parser->token->start;
        if (parser__take(parser, "**")) {
            if (definition->has_dict) {
                bad_parameter(parser, place, "multiple ** parameters not allowed");
            }
            dict = (struct parameter){.place = parser->token->start, .name = parser__take_name(parser)};
            definition->has_dict = true;
            continue;
        }
        if (parser__take(parser, "*")) {
            if (definition->has_dict) {
                bad_parameter(parser, place, "* parameter may not follow **k");
            }
            if (behind_star) {
                bad_parameter(parser, place, "multiple * parameters not allowed");
            }
            behind_star = true;
            star = place;
            if (parser->token->type == TOKEN_NAME) {
                list = (struct parameter){.place = parser->token->start, .name = parser__take_name(parser)};
                definition->has_list = true;
            }
            continue;
        }
        struct parameter parameter = {.place = place, .name = parser__take_name(parser)};
        if (parser__take(parser, "=")) {
            parameter.standard = expression__test(parser);
        }
        if (definition->has_dict) {
            bad_parameter(parser, place,
                          parameter.standard != NULL ? "optional parameter may not follow **k"
                                                     : "required parameter may not follow **k");
        }
        if (!behind_star) {
            if (optional && parameter.standard == NULL) {
                bad_parameter(parser, place, "required parameter may not follow optional");
            }
            optional |= parameter.standard != NULL;
            definition->positional++;
            definition->required += parameter.standard == NULL;
        } else {
            definition->by_name++;
        }
        parameter_add(parser, &parameters, parameter);
    }
    if (behind_star && !definition->has_list && definition->by_name == 0) {
        bad_parameter(parser, star, "bare * must be followed by keyword-only parameters");
    }
    if (definition->has_list) {
        parameter_add(parser, &parameters, list);
    }
    if (definition->has_dict) {
        parameter_add(parser, &parameters, dict);
    }
    definition->parameters = parameters.items;
    definition->default_count = definition->positional - definition->required + definition->by_name;
}

static struct node *parse_lambda(struct parser *parser)
{
    struct place place = parser->token->start;
    struct node *node = parser__node(parser, NODE_LAMBDA, place, place);
    struct definition *definition = parser__definition(parser, "lambda", place);
    parser__next(parser);
    expression__parameters(parser, definition, ":");
    parser__expect(parser, ":");
    struct node *result = parser__node(parser, NODE_RETURN, parser->token->start, parser->token->start);
    result->as.part.a = expression__test(parser);
    block__add(parser->run, &definition->body, result);
    node->as.function.definition = definition;
    return node;
}

/* Expressions. */

struct node *expression__parse(struct parser *parser, bool in_brackets)
{
    struct node *first = expression__test(parser);
    if (!parser__is(parser, ",")) {
        return first;
    }
    struct node *tuple = parser__node(parser, NODE_TUPLE, first->start, first->start);
    block__add(parser->run, &tuple->as.list, first);
    while (parser__is(parser, ",")) {
        struct place comma = parser->token->start;
        parser__next(parser);
        if (parser__is(parser, ")") || parser__is(parser, "]") || parser__is(parser, "}") || parser__is(parser, "=") ||
            parser__at_line_end(parser) || parser__is(parser, ";")) {
            if (!in_brackets) {
                run__refuse(parser->run, comma, "unparenthesized tuple with trailing comma");
            }
            break;
        }
        block__add(parser->run, &tuple->as.list, expression__test(parser));
    }
    return tuple;
}

static void clause_add(struct parser *parser, struct node *node, struct clause clause)
{
    uint32_t count = node->as.comprehension.clause_count;
    /* The array grows when its length is a power of 2. */
    if ((count & (count - 1)) == 0) {
        struct clause *clauses = run__allocate(parser->run, (count == 0 ? 1 : count * 2) * sizeof(*clauses));
        if (count > 0) {
            memcpy(clauses, node->as.comprehension.clauses, count * sizeof(*clauses));
        }
        node->as.comprehension.clauses = clauses;
    }
    node->as.comprehension.clauses[node->as.comprehension.clause_count++] = clause;
}

static struct node *parse_suffixed(struct parser *parser);

struct node *expression__loop_variables(struct parser *parser)
{
    struct node *first = parse_suffixed(parser);
    if (!parser__is(parser, ",")) {
        return first;
    }
    struct node *tuple = parser__node(parser, NODE_TUPLE, first->start, first->start);
    block__add(parser->run, &tuple->as.list, first);
    while (parser__take(parser, ",")) {
        block__add(parser->run, &tuple->as.list, parse_suffixed(parser));
    }
    return tuple;
}

/* Parses what follows the item, from `for` to the closing bracket. */
static struct node *parse_comprehension(struct parser *parser, struct place place, struct node *key, struct node *item,
                                        const char *end)
{
    struct node *node = parser__node(parser, NODE_COMPREHENSION, place, place);
    node->as.comprehension.key = key;
    node->as.comprehension.item = item;
    while (!parser__take(parser, end)) {
        struct clause clause = {.place = parser->token->start};
        if (parser__take(parser, "for")) {
            clause.target = expression__loop_variables(parser);
            parser__expect(parser, "in");
            clause.value = parse_binary(parser, BINDS_OR);
        } else if (parser__take(parser, "if")) {
            clause.value = parser__is(parser, "lambda") ? parse_lambda(parser) : parse_binary(parser, BINDS_OR);
        } else {
            parser__unexpected(parser, *end == ']' ? "']', for, or if" : "'}', for, or if");
        }
        clause_add(parser, node, clause);
    }
    return node;
}

static struct node *parse_list(struct parser *parser)
{
    struct place place = parser->token->start;
    parser__next(parser);
    struct node *node = parser__node(parser, NODE_LIST, place, place);
    if (parser__take(parser, "]")) {
        return node;
    }
    struct node *first = expression__test(parser);
    if (parser__is(parser, "for")) {
        return parse_comprehension(parser, place, NULL, first, "]");
    }
    block__add(parser->run, &node->as.list, first);
    while (parser__take(parser, ",")) {
        if (parser__is(parser, "]") || parser->token->type == TOKEN_END) {
            break;
        }
        block__add(parser->run, &node->as.list, expression__test(parser));
    }
    parser__expect(parser, "]");
    return node;
}

static void colon_add(struct parser *parser, struct node *node, struct place colon)
{
    uint32_t count = node->as.dict.items.len / 2;
    if ((count & (count - 1)) == 0) {
        struct place *colons = run__allocate(parser->run, (count == 0 ? 1 : count * 2) * sizeof(*colons));
        if (count > 0) {
            memcpy(colons, node->as.dict.colons, count * sizeof(*colons));
        }
        node->as.dict.colons = colons;
    }
    node->as.dict.colons[count] = colon;
}

static struct node *parse_dict(struct parser *parser)
{
    struct place place = parser->token->start;
    parser__next(parser);
    struct node *node = parser__node(parser, NODE_DICT, place, place);
    while (!parser__is(parser, "}")) {
        struct node *key = expression__test(parser);
        struct place colon = parser->token->start;
        parser__expect(parser, ":");
        struct node *item = expression__test(parser);
        if (node->as.dict.items.len == 0 && parser__is(parser, "for")) {
            node = parse_comprehension(parser, place, key, item, "}");
            node->place = colon;
            return node;
        }
        colon_add(parser, node, colon);
        block__add(parser->run, &node->as.dict.items, key);
        block__add(parser->run, &node->as.dict.items, item);
        if (!parser__take(parser, ",")) {
            break;
        }
    }
    parser__expect(parser, "}");
    return node;
}

static struct node *parse_brackets(struct parser *parser)
{
    struct place place = parser->token->start;
    parser__next(parser);
    if (parser__take(parser, ")")) {
        return parser__node(parser, NODE_TUPLE, place, place);
    }
    struct node *node = expression__parse(parser, true);
    parser__expect(parser, ")");
    node->start = place;
    node->in_brackets = true;
    return node;
}

static struct node *parse_primary(struct parser *parser)
{
    const struct token *token = parser->token;
    run__nest(parser->run);
    switch (token->type) {
    case TOKEN_NAME:
        return parser__name(parser);
    case TOKEN_INT:
    case TOKEN_FLOAT:
    case TOKEN_STRING:
    case TOKEN_BYTES: {
        struct node *node = parser__node(parser, NODE_CONSTANT, token->start, token->start);
        node->as.constant = token->value;
        parser__next(parser);
        return node;
    }
    default:
        if (parser__is(parser, "[")) {
            return parse_list(parser);
        }
        if (parser__is(parser, "{")) {
            return parse_dict(parser);
        }
        if (parser__is(parser, "(")) {
            return parse_brackets(parser);
        }
        no_expression(parser);
    }
}

static struct node *parse_index(struct parser *parser, struct node *of)
{
    struct node *node = parser__node(parser, NODE_INDEX, parser->token->start, of->start);
    node->as.part.a = of;
    parser__next(parser);
    if (!parser__is(parser, ":")) {
        node->as.part.b = expression__parse(parser, false);
        if (parser__take(parser, "]")) {
            return node;
        }
    }
    node->type = NODE_SLICE;
    if (parser__take(parser, ":") && !parser__is(parser, ":") && !parser__is(parser, "]")) {
        node->as.part.c = expression__test(parser);
    }
    if (parser__take(parser, ":") && !parser__is(parser, "]")) {
        node->as.part.d = expression__test(parser);
    }
    parser__expect(parser, "]");
    return node;
}

static void argument_name_add(struct parser *parser, struct node *call, struct text *name, struct place place)
{
    uint32_t count = call->as.call.named;
    for (uint32_t i = 0; i < count; i++) {
        if (text__equal(call->as.call.names[i], name)) {
            run__refuse(parser->run, place, "keyword argument \"%.*s\" is repeated", (int)name->len, name->at);
        }
    }
    run__spend(parser->run, count);
    if ((count & (count - 1)) == 0) {
        struct text **names = run__allocate(parser->run, (count == 0 ? 1 : count * 2) * sizeof(struct text *));
        if (count > 0) {
            memcpy(names, call->as.call.names, count * sizeof(struct text *));
        }
        call->as.call.names = names;
    }
    call->as.call.names[call->as.call.named++] = name;
}

/* Parses one of value, name=value, *list and **dict, which must come in this order. */
static void parse_argument(struct parser *parser, struct node *call)
{
    struct starlark *run = parser->run;
    struct place place = parser->token->start;
    bool list = call->as.call.list != NULL, dict = call->as.call.dict != NULL;
    if (parser__take(parser, "**")) {
        if (dict) {
            run__refuse(run, place, "multiple **kwargs not allowed");
        }
        call->as.call.dict = expression__test(parser);
        return;
    }
    if (parser__take(parser, "*")) {
        if (dict || list) {
            run__refuse(run, place, dict ? "*args may not follow **kwargs" : "multiple *args not allowed");
        }
        call->as.call.list = expression__test(parser);
        return;
    }
    struct node *argument = expression__test(parser);
    if (!parser__is(parser, "=")) {
        if (dict || list || call->as.call.named > 0) {
            run__refuse(run, place, "positional argument may not follow %s",
                        dict   ? "**kwargs"
                        : list ? "*args"
                               : "named");
        }
        block__add(run, &call->as.call.arguments, argument);
        return;
    }
    if (argument->type != NODE_NAME || argument->in_brackets) {
        run__refuse(run, place, "keyword argument must have form name=expr");
    }
    parser__next(parser);
    if (dict || list) {
        run__refuse(run, place, "keyword argument may not follow %s", dict ? "**kwargs" : "*args");
    }
    argument_name_add(parser, call, argument->as.name.text, place);
    block__add(run, &call->as.call.arguments, expression__test(parser));
}

static struct node *parse_call(struct parser *parser, struct node *function)
{
    struct node *node = parser__node(parser, NODE_CALL, parser->token->start, function->start);
    node->as.call.function = function;
    parser__next(parser);
    bool any = false;
    while (!parser__is(parser, ")") && parser->token->type != TOKEN_END) {
        if (any) {
            parser__expect(parser, ",");
        }
        if (parser__is(parser, ")")) {
            break;
        }
        any = true;
        parse_argument(parser, node);
    }
    parser__expect(parser, ")");
    return node;
}

static struct node *parse_dot(struct parser *parser, struct node *of)
{
    static const struct method_table *const tables[] = {&string_methods, &bytes_methods, &list_methods, &dict_methods,
                                                        &set_methods};
    struct node *node = parser__node(parser, NODE_DOT, parser->token->start, of->start);
    parser__next(parser);
    node->as.dot.of = of;
    node->as.dot.name = parser__take_name(parser);
    for (size_t i = 0; i < countof(tables); i++) {
        node->as.dot.methods[i] = method__find(tables[i], node->as.dot.name->at, node->as.dot.name->len);
    }
    return node;
}

static struct node *parse_suffixed(struct parser *parser)
{
    struct node *node = parse_primary(parser);
    for (;;) {
        if (parser__is(parser, ".")) {
            node = parse_dot(parser, node);
        } else if (parser__is(parser, "[")) {
            node = parse_index(parser, node);
        } else if (parser__is(parser, "(")) {
            node = parse_call(parser, node);
        } else {
            return node;
        }
    }
}

static struct node *parse_unary(struct parser *parser)
{
    if (!parser__is(parser, "-") && !parser__is(parser, "+") && !parser__is(parser, "~")) {
        return parse_suffixed(parser);
    }
    run__nest(parser->run);
    struct node *node = parser__node(parser, NODE_UNARY, parser->token->start, parser->token->start);
    node->operation = (uint8_t)parser->token->symbol[0];
    parser__next(parser);
    node->as.part.a = parse_unary(parser);
    const struct node *of = node->as.part.a;
    if (of->type == NODE_CONSTANT && (value__is_integer(of->as.constant) || of->as.constant.kind == KIND_FLOAT) &&
        (node->operation != '~' || of->as.constant.kind != KIND_FLOAT)) {
        value_t value = value__unary(parser->run, (char)node->operation, of->as.constant);
        node->type = NODE_CONSTANT;
        node->as.constant = value;
    }
    return node;
}

static const struct binary {
    char symbol[4];
    uint8_t binding, operation;
} binaries[] = {
    {"or", BINDS_OR, 0},
    {"and", BINDS_AND, 0},
    {"==", BINDS_COMPARISON, OPERATOR_EQUAL},
    {"!=", BINDS_COMPARISON, OPERATOR_UNEQUAL},
    {"<", BINDS_COMPARISON, OPERATOR_LESS},
    {"<=", BINDS_COMPARISON, OPERATOR_LESS_EQUAL},
    {">", BINDS_COMPARISON, OPERATOR_GREATER},
    {">=", BINDS_COMPARISON, OPERATOR_GREATER_EQUAL},
    {"in", BINDS_COMPARISON, OPERATOR_IN},
    {"not", BINDS_COMPARISON, OPERATOR_NOT_IN},
    {"|", BINDS_BIT_OR, OPERATOR_OR},
    {"^", BINDS_BIT_XOR, OPERATOR_XOR},
    {"&", BINDS_BIT_AND, OPERATOR_AND},
    {"<<", BINDS_SHIFT, OPERATOR_LEFT},
    {">>", BINDS_SHIFT, OPERATOR_RIGHT},
    {"+", BINDS_SUM, OPERATOR_ADD},
    {"-", BINDS_SUM, OPERATOR_SUBTRACT},
    {"*", BINDS_PRODUCT, OPERATOR_MULTIPLY},
    {"/", BINDS_PRODUCT, OPERATOR_DIVIDE},
    {"//", BINDS_PRODUCT, OPERATOR_DIVIDE_DOWN},
    {"%", BINDS_PRODUCT, OPERATOR_MODULO},
};

static const struct binary *binary_of(const struct parser *parser)
{
    if (parser->token->type != TOKEN_SYMBOL) {
        return NULL;
    }
    for (size_t i = 0; i < countof(binaries); i++) {
        if (strcmp(binaries[i].symbol, parser->token->symbol) == 0) {
            return &binaries[i];
        }
    }
    return NULL;
}

static const char *binary_name(const struct binary *binary)
{
    return binary->operation == OPERATOR_NOT_IN ? "not in" : binary->symbol;
}

static struct node *parse_binary(struct parser *parser, enum binding least)
{
    struct node *left;
    run__nest(parser->run);
    if (least <= BINDS_NOT && parser__is(parser, "not")) {
        left = parser__node(parser, NODE_NOT, parser->token->start, parser->token->start);
        parser__next(parser);
        left->as.part.a = parse_binary(parser, BINDS_NOT);
    } else {
        left = parse_unary(parser);
    }
    const struct binary *binary, *compared = NULL;
    while ((binary = binary_of(parser)) != NULL && binary->binding >= least) {
        struct node *node = parser__node(parser, NODE_BINARY, parser->token->start, left->start);
        struct place end = parser->token->end;
        parser__next(parser);
        if (binary->operation == OPERATOR_NOT_IN) {
            end = parser->token->end;
            node->place = parser->token->start;
            parser__expect(parser, "in");
        }
        if (binary->binding == BINDS_COMPARISON && compared != NULL) {
            run__refuse(parser->run, end, "%s does not associate with %s (use parens)", binary_name(compared),
                        binary_name(binary));
        }
        compared = binary->binding == BINDS_COMPARISON ? binary : NULL;
        node->type = binary->binding == BINDS_OR ? NODE_OR : binary->binding == BINDS_AND ? NODE_AND : NODE_BINARY;
        node->operation = binary->operation;
        node->as.part.a = left;
        node->as.part.b = parse_binary(parser, binary->binding + 1);
        left = node;
    }
    return left;
}

struct node *expression__test(struct parser *parser)
{
    run__nest(parser->run);
    if (parser__is(parser, "lambda")) {
        return parse_lambda(parser);
    }
    struct node *value = parse_binary(parser, BINDS_OR);
    struct place place = parser->token->start;
    if (!parser__take(parser, "if")) {
        return value;
    }
    struct node *node = parser__node(parser, NODE_CONDITIONAL, place, value->start);
    node->as.part.b = value;
    node->as.part.a = parse_binary(parser, BINDS_OR);
    if (!parser__take(parser, "else")) {
        run__refuse(parser->run, place, "conditional expression without else clause");
    }
    node->as.part.c = expression__test(parser);
    return node;
}

bool expression__assigns(const struct parser *parser, uint8_t *operation)
{
    const char *symbol = parser->token->symbol;
    size_t len = strlen(symbol);
    if (parser->token->type != TOKEN_SYMBOL || len < 2 || symbol[len - 1] != '=' || symbol[0] == '=' ||
        symbol[0] == '!') {
        return false;
    }
    for (size_t i = 0; i < countof(binaries); i++) {
        if (strlen(binaries[i].symbol) == len - 1 && memcmp(binaries[i].symbol, symbol, len - 1) == 0) {
            *operation = binaries[i].operation;
            return binaries[i].binding > BINDS_COMPARISON;
        }
    }
    return false;
}
