/* Resolves each name before anything runs, to a local, enclosing or global variable or to a built-in function. Refuses
 * unknown names and the features that this dialect omits. */
#include "tree.h"

#include <stdcountof.h>

struct level;

struct binding {
    struct text *name;
    struct place place;
    uint32_t slot;
    bool global, captured;
    struct level *level;
    struct node *uses; /* within its own function */
    struct binding *next;
};

/* The names that are visible in a part of the source. */
struct scope {
    struct scope *up;
    struct table *names; /* maps a name to a KIND_CELL that holds its binding */
};

/* A function that is being resolved. */
struct level {
    struct level *up;
    struct definition *definition;
    struct binding *bindings;
    struct table *captures; /* maps a binding to its index in `outer` */
    uint32_t outer_size;
    unsigned loops;
};

struct resolver {
    struct starlark *run;
    struct starlark_program *program;
    struct scope *scope;
    struct level *level;
    struct table *functions; /* the built-ins, by name */
    uint32_t global_size;
};

static void resolve_node(struct resolver *resolver, struct node *node);
static void resolve_block(struct resolver *resolver, const struct block *block);

static struct binding *find_binding(struct resolver *resolver, const struct scope *scope, struct text *name)
{
    const struct entry *entry = table__find(resolver->run, scope->names, make(KIND_STRING, name));
    return entry != NULL ? entry->item.as.at : NULL;
}

static void add_global(struct resolver *resolver, struct binding *binding)
{
    struct starlark_program *program = resolver->program;
    if (program->global_count == resolver->global_size) {
        uint32_t size = resolver->global_size == 0 ? 16 : resolver->global_size * 2;
        struct text **names = run__allocate(resolver->run, size * sizeof(struct text *));
        if (program->global_count > 0) {
            memcpy(names, program->global_names, program->global_count * sizeof(struct text *));
        }
        program->global_names = names;
        resolver->global_size = size;
    }
    binding->global = true;
    binding->slot = program->global_count;
    program->global_names[program->global_count++] = binding->name;
}

/* Declares `name` in the current scope. A global may be bound only once. */
static void bind_name(struct resolver *resolver, struct text *name, struct place place, bool global)
{
    struct binding *known = find_binding(resolver, resolver->scope, name);
    if (known != NULL && global) {
        run__refuse(resolver->run, place, "cannot reassign global %.*s declared at %s:%u:%u", (int)name->len, name->at,
                    resolver->program->file, known->place.line, known->place.column);
    }
    if (known != NULL) {
        return;
    }
    struct binding *binding = run__allocate(resolver->run, sizeof(*binding));
    *binding = (struct binding){.name = name, .place = place, .level = resolver->level};
    if (global) {
        add_global(resolver, binding);
    } else {
        binding->slot = resolver->level->definition->slot_count++;
        binding->next = resolver->level->bindings;
        resolver->level->bindings = binding;
    }
    table__set(resolver->run, resolver->scope->names, make(KIND_STRING, name), make(KIND_CELL, binding));
}

[[noreturn]] static void refuse_target(struct resolver *resolver, const struct node *target)
{
    static const char *const names[] = {
        [NODE_CONSTANT] = "literal",     [NODE_COMPREHENSION] = "comprehension",
        [NODE_LAMBDA] = "lambdaexpr",    [NODE_DICT] = "dictexpr",
        [NODE_UNARY] = "unaryexpr",      [NODE_NOT] = "unaryexpr",
        [NODE_BINARY] = "binaryexpr",    [NODE_AND] = "binaryexpr",
        [NODE_OR] = "binaryexpr",        [NODE_CALL] = "callexpr",
        [NODE_CONDITIONAL] = "condexpr", [NODE_SLICE] = "sliceexpr",
    };
    run__refuse(resolver->run, target->start, "can't assign to %s", names[target->type]);
}

static void bind_target(struct resolver *resolver, const struct node *target, bool global)
{
    run__nest(resolver->run);
    if (target->type == NODE_NAME) {
        bind_name(resolver, target->as.name.text, target->place, global);
    } else if (target->type == NODE_LIST || target->type == NODE_TUPLE) {
        for (uint32_t i = 0; i < target->as.list.len; i++) {
            bind_target(resolver, target->as.list.items[i], global);
        }
    } else if (target->type != NODE_DOT && target->type != NODE_INDEX) {
        refuse_target(resolver, target);
    }
}

static void refuse_outside(struct resolver *resolver, const struct node *node, bool top)
{
    static const char *const names[] = {
        [NODE_IF] = "if statement", [NODE_FOR] = "for loop", [NODE_RETURN] = "return statement"};
    if (top) {
        run__refuse(resolver->run, node->place, "%s not within a function", names[node->type]);
    }
}

/* Binds every name that the statements of a function or of the top level assign, because a name has one meaning
 * throughout. */
static void bind_block(struct resolver *resolver, const struct block *block, bool top)
{
    for (uint32_t i = 0; i < block->len; i++) {
        const struct node *node = block->items[i];
        run__nest(resolver->run);
        switch ((enum node_type)node->type) {
        case NODE_ASSIGN_OPERATOR:
            if (node->as.part.a->type == NODE_LIST || node->as.part.a->type == NODE_TUPLE) {
                run__refuse(resolver->run, node->start, "can't use %s expression in augmented assignment",
                            node->as.part.a->type == NODE_LIST ? "list" : "tuple");
            }
            bind_target(resolver, node->as.part.a, top);
            break;
        case NODE_ASSIGN:
            bind_target(resolver, node->as.part.a, top);
            break;
        case NODE_DEF:
            bind_target(resolver, node->as.function.target, top);
            break;
        case NODE_LOAD:
            if (!top) {
                run__refuse(resolver->run, node->place, "load statement within a function");
            }
            for (uint32_t j = 0; j < node->as.load.len; j++) {
                bind_target(resolver, node->as.load.items[j], top);
            }
            break;
        case NODE_IF:
        case NODE_FOR:
            refuse_outside(resolver, node, top);
            if (node->type == NODE_FOR) {
                bind_target(resolver, node->as.compound.target, top);
            }
            bind_block(resolver, &node->as.compound.body, top);
            bind_block(resolver, &node->as.compound.otherwise, top);
            break;
        case NODE_WHILE:
            run__refuse(resolver->run, node->place, "this Starlark dialect does not support while loops");
        case NODE_RETURN:
            refuse_outside(resolver, node, top);
            break;
        default:
            break;
        }
    }
}

/* Returns the index of the cell through which the function accesses an outer variable. */
static uint32_t capture_variable(struct resolver *resolver, struct level *level, struct binding *binding)
{
    struct starlark *run = resolver->run;
    struct definition *definition = level->definition;
    const value_t key = make(KIND_CELL, binding);
    const struct entry *entry = table__find(run, level->captures, key);
    if (entry != NULL) {
        return (uint32_t)entry->item.as.number;
    }
    run__nest(run);
    struct capture made = {.slot = binding->slot};
    if (binding->level != level->up) {
        made.from_outer = true;
        made.slot = capture_variable(resolver, level->up, binding);
    }
    if (definition->outer_count == level->outer_size) {
        uint32_t size = level->outer_size == 0 ? 4 : level->outer_size * 2;
        struct capture *outer = run__allocate(run, size * sizeof(*outer));
        if (definition->outer_count > 0) {
            memcpy(outer, definition->outer, definition->outer_count * sizeof(*outer));
        }
        definition->outer = outer;
        level->outer_size = size;
    }
    definition->outer[definition->outer_count] = made;
    table__set(run, level->captures, key, make_int(definition->outer_count));
    return definition->outer_count++;
}

static void resolve_name(struct resolver *resolver, struct node *node)
{
    struct text *name = node->as.name.text;
    for (const struct scope *scope = resolver->scope; scope != NULL; scope = scope->up) {
        struct binding *binding = find_binding(resolver, scope, name);
        if (binding == NULL) {
            continue;
        }
        if (binding->global) {
            node->type = NODE_GLOBAL;
            node->as.name.slot = binding->slot;
        } else if (binding->level == resolver->level) {
            node->as.name.slot = binding->slot;
            node->as.name.next = binding->uses;
            binding->uses = node;
        } else {
            binding->captured = true;
            node->type = NODE_OUTER;
            node->as.name.slot = capture_variable(resolver, resolver->level, binding);
        }
        return;
    }
    const struct entry *entry = table__find(resolver->run, resolver->functions, make(KIND_STRING, name));
    if (entry == NULL) {
        run__refuse(resolver->run, node->place, "undefined: %.*s", (int)name->len, name->at);
    }
    node->type = NODE_CONSTANT;
    node->as.constant = entry->item;
}

/* Variables that inner functions use move from the frame to cells. */
static void finish_level(struct resolver *resolver, struct level *level)
{
    struct definition *definition = level->definition;
    uint32_t count = 0;
    for (const struct binding *binding = level->bindings; binding != NULL; binding = binding->next) {
        count += binding->captured;
    }
    definition->cells = run__allocate(resolver->run, count * sizeof(uint32_t));
    for (const struct binding *binding = level->bindings; binding != NULL; binding = binding->next) {
        if (binding->captured) {
            definition->cells[definition->cell_count++] = binding->slot;
        }
        for (struct node *node = binding->uses; node != NULL; node = node->as.name.next) {
            node->type = binding->captured ? NODE_CELL : NODE_LOCAL;
        }
    }
}

/* Returns the position of the first operation of a body, if that can fail. Errors in arguments are reported there. */
static struct place first_place(const struct node *node, struct place otherwise)
{
    while (node != NULL) {
        switch ((enum node_type)node->type) {
        case NODE_LOCAL:
        case NODE_CELL:
        case NODE_OUTER:
        case NODE_GLOBAL:
            return node->place;
        case NODE_LIST:
        case NODE_TUPLE:
            node = node->as.list.len > 0 ? node->as.list.items[0] : NULL;
            break;
        case NODE_ASSIGN:
            node = node->as.part.b;
            break;
        case NODE_IF:
        case NODE_FOR:
            node = node->as.compound.value;
            break;
        case NODE_RETURN:
        case NODE_EXPRESSION:
        case NODE_ASSIGN_OPERATOR:
        case NODE_UNARY:
        case NODE_NOT:
        case NODE_BINARY:
        case NODE_AND:
        case NODE_OR:
        case NODE_CONDITIONAL:
        case NODE_INDEX:
        case NODE_SLICE:
            node = node->as.part.a;
            break;
        case NODE_CALL:
            node = node->as.call.function;
            break;
        case NODE_DOT:
            node = node->as.dot.of;
            break;
        default:
            return otherwise;
        }
    }
    return otherwise;
}

static void resolve_function(struct resolver *resolver, struct definition *definition)
{
    struct starlark *run = resolver->run;
    uint32_t count = definition__parameter_count(definition);
    for (uint32_t i = 0; i < count; i++) {
        if (definition->parameters[i].standard != NULL) {
            resolve_node(resolver, definition->parameters[i].standard);
        }
    }
    struct scope scope = {.up = resolver->scope, .names = table__new(run, 0)};
    struct level level = {.up = resolver->level, .definition = definition, .captures = table__new(run, 0)};
    resolver->scope = &scope;
    resolver->level = &level;
    for (uint32_t i = 0; i < count; i++) {
        struct parameter *parameter = &definition->parameters[i];
        if (find_binding(resolver, &scope, parameter->name) != NULL) {
            run__refuse(run, parameter->place, "duplicate parameter: %.*s", (int)parameter->name->len,
                        parameter->name->at);
        }
        bind_name(resolver, parameter->name, parameter->place, false);
    }
    bind_block(resolver, &definition->body, false);
    resolve_block(resolver, &definition->body);
    finish_level(resolver, &level);
    definition->place = first_place(definition->body.items[0], definition->place);
    resolver->scope = scope.up;
    resolver->level = level.up;
    if (definition->number >= resolver->program->definition_count) {
        resolver->program->definition_count = definition->number + 1;
    }
}

/* The variables of a comprehension are visible only inside it. Its first operand is resolved outside. */
static void resolve_comprehension(struct resolver *resolver, struct node *node)
{
    struct scope scope = {.up = resolver->scope, .names = table__new(resolver->run, 0)};
    for (uint32_t i = 0; i < node->as.comprehension.clause_count; i++) {
        const struct clause *clause = &node->as.comprehension.clauses[i];
        resolve_node(resolver, clause->value);
        resolver->scope = &scope;
        if (clause->target != NULL) {
            bind_target(resolver, clause->target, false);
            resolve_node(resolver, clause->target);
        }
    }
    if (node->as.comprehension.key != NULL) {
        resolve_node(resolver, node->as.comprehension.key);
    }
    resolve_node(resolver, node->as.comprehension.item);
    resolver->scope = scope.up;
}

static void resolve_call(struct resolver *resolver, const struct node *node)
{
    resolve_node(resolver, node->as.call.function);
    resolve_block(resolver, &node->as.call.arguments);
    if (node->as.call.list != NULL) {
        resolve_node(resolver, node->as.call.list);
    }
    if (node->as.call.dict != NULL) {
        resolve_node(resolver, node->as.call.dict);
    }
}

static void resolve_loop(struct resolver *resolver, const struct node *node)
{
    resolve_node(resolver, node->as.compound.value);
    resolve_node(resolver, node->as.compound.target);
    resolver->level->loops++;
    resolve_block(resolver, &node->as.compound.body);
    resolver->level->loops--;
}

static void resolve_node(struct resolver *resolver, struct node *node)
{
    run__nest(resolver->run);
    run__spend(resolver->run, 1);
    switch ((enum node_type)node->type) {
    case NODE_NAME:
        resolve_name(resolver, node);
        break;
    case NODE_LIST:
    case NODE_TUPLE:
        resolve_block(resolver, &node->as.list);
        break;
    case NODE_DICT:
        resolve_block(resolver, &node->as.dict.items);
        break;
    case NODE_COMPREHENSION:
        resolve_comprehension(resolver, node);
        break;
    case NODE_DEF:
        resolve_node(resolver, node->as.function.target);
        resolve_function(resolver, node->as.function.definition);
        break;
    case NODE_LAMBDA:
        resolve_function(resolver, node->as.function.definition);
        break;
    case NODE_CALL:
        resolve_call(resolver, node);
        break;
    case NODE_DOT:
        resolve_node(resolver, node->as.dot.of);
        break;
    case NODE_IF:
        resolve_node(resolver, node->as.compound.value);
        resolve_block(resolver, &node->as.compound.body);
        resolve_block(resolver, &node->as.compound.otherwise);
        break;
    case NODE_FOR:
        resolve_loop(resolver, node);
        break;
    case NODE_BREAK:
    case NODE_CONTINUE:
        if (resolver->level->loops == 0) {
            run__refuse(resolver->run, node->place, "%s not in a loop",
                        node->type == NODE_BREAK ? "break" : "continue");
        }
        break;
    case NODE_UNARY:
    case NODE_NOT:
    case NODE_BINARY:
    case NODE_AND:
    case NODE_OR:
    case NODE_CONDITIONAL:
    case NODE_INDEX:
    case NODE_SLICE:
    case NODE_EXPRESSION:
    case NODE_ASSIGN:
    case NODE_ASSIGN_OPERATOR:
    case NODE_RETURN: {
        struct node *const parts[] = {node->as.part.a, node->as.part.b, node->as.part.c, node->as.part.d};
        for (size_t i = 0; i < 4; i++) {
            if (parts[i] != NULL) {
                resolve_node(resolver, parts[i]);
            }
        }
        break;
    }
    default:
        break;
    }
}

static void resolve_block(struct resolver *resolver, const struct block *block)
{
    for (uint32_t i = 0; i < block->len; i++) {
        resolve_node(resolver, block->items[i]);
    }
}

static void add_function(struct resolver *resolver, const struct builtin *builtin)
{
    struct text *name = text__new(resolver->run, builtin->name, strlen(builtin->name));
    table__set(resolver->run, resolver->functions, make(KIND_STRING, name), make(KIND_BUILTIN, builtin));
}

void resolve__program(struct starlark *run, struct starlark_program *program, struct definition *top,
                      const struct starlark_function *functions, size_t function_count)
{
    struct resolver resolver = {.run = run, .program = program, .functions = table__new(run, 64)};
    static const struct {
        const char *name;
        value_t value;
    } constants[] = {
        {"None", {.kind = KIND_NONE}},
        {"True", {.kind = KIND_BOOL, .as.number = 1}},
        {"False", {.kind = KIND_BOOL, .as.number = 0}},
    };
    for (size_t i = 0; i < countof(constants); i++) {
        struct text *name = text__new(run, constants[i].name, strlen(constants[i].name));
        table__set(run, resolver.functions, make(KIND_STRING, name), constants[i].value);
    }
    for (size_t i = 0; i < universe_function_count; i++) {
        add_function(&resolver, &universe_functions[i]);
    }
    for (size_t i = 0; i < function_count; i++) {
        struct builtin *builtin = run__allocate(run, sizeof(*builtin));
        *builtin = (struct builtin){.name = functions[i].name, .host = &functions[i]};
        add_function(&resolver, builtin);
    }
    struct scope scope = {.names = table__new(run, 0)};
    struct level level = {.definition = top, .captures = table__new(run, 0)};
    resolver.scope = &scope;
    resolver.level = &level;
    bind_block(&resolver, &top->body, true);
    resolve_block(&resolver, &top->body);
    finish_level(&resolver, &level);
    program->top = top;
    if (program->definition_count == 0) {
        program->definition_count = 1;
    }
}
