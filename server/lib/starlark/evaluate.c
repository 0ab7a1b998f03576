/* Evaluates the syntax tree. The fast paths (small integers, variables) are here, and the rest is in operate.c and
 * others. */
#include "tree.h"
#include <stdckdint.h>

/* How a statement ended. */
enum flow { FLOW_NEXT, FLOW_BREAK, FLOW_CONTINUE, FLOW_RETURN };

/* A function that is running. */
struct activation {
    struct starlark *run;
    value_t *slots;
    struct cell *const *outer;
    struct frame *frame;
    value_t result;
};

static value_t evaluate(struct activation *act, const struct node *node);
static enum flow run_block(struct activation *act, const struct block *block);

static inline value_t value_of(struct activation *act, const struct node *node)
{
    if (node->type == NODE_LOCAL && act->slots[node->as.name.slot].kind != KIND_UNBOUND) {
        return act->slots[node->as.name.slot];
    }
    return node->type == NODE_CONSTANT ? node->as.constant : evaluate(act, node);
}

static inline struct cell *cell_of(value_t slot)
{
    return slot.as.at;
}

static value_t load_variable(struct activation *act, const struct node *node)
{
    value_t value = node->type == NODE_LOCAL    ? act->slots[node->as.name.slot]
                    : node->type == NODE_CELL   ? cell_of(act->slots[node->as.name.slot])->value
                    : node->type == NODE_GLOBAL ? act->run->globals[node->as.name.slot]
                                                : act->outer[node->as.name.slot]->value;
    if (value.kind != KIND_UNBOUND) {
        return value;
    }
    act->frame->place = node->place;
    run__fail(act->run, "%s variable %.*s referenced before assignment", node->type == NODE_GLOBAL ? "global" : "local",
              (int)node->as.name.text->len, node->as.name.text->at);
}

static value_t evaluate_binary(struct activation *act, const struct node *node)
{
    value_t a = value_of(act, node->as.part.a), b = value_of(act, node->as.part.b);
    if (a.kind == KIND_INT && b.kind == KIND_INT) {
        int64_t x = a.as.number, y = b.as.number, made;
        switch ((enum operation)node->operation) {
        case OPERATOR_ADD:
            if (!ckd_add(&made, x, y)) {
                return make_int(made);
            }
            break;
        case OPERATOR_SUBTRACT:
            if (!ckd_sub(&made, x, y)) {
                return make_int(made);
            }
            break;
        case OPERATOR_MULTIPLY:
            if (!ckd_mul(&made, x, y)) {
                return make_int(made);
            }
            break;
        case OPERATOR_MODULO:
            if (x >= 0 && y > 0) {
                return make_int(x % y);
            }
            break;
        case OPERATOR_DIVIDE_DOWN:
            if (x >= 0 && y > 0) {
                return make_int(x / y);
            }
            break;
        case OPERATOR_EQUAL:
            return make_bool(x == y);
        case OPERATOR_UNEQUAL:
            return make_bool(x != y);
        case OPERATOR_LESS:
            return make_bool(x < y);
        case OPERATOR_LESS_EQUAL:
            return make_bool(x <= y);
        case OPERATOR_GREATER:
            return make_bool(x > y);
        case OPERATOR_GREATER_EQUAL:
            return make_bool(x >= y);
        default:
            break;
        }
    }
    act->frame->place = node->place;
    return value__binary(act->run, node->operation, a, b);
}

static value_t make_list(struct activation *act, const struct node *node)
{
    const struct block *items = &node->as.list;
    if (node->type == NODE_TUPLE) {
        struct tuple *tuple = tuple__new(act->run, items->len);
        for (uint32_t i = 0; i < items->len; i++) {
            tuple->items[i] = value_of(act, items->items[i]);
        }
        return make(KIND_TUPLE, tuple);
    }
    struct list *list = list__new(act->run, items->len);
    for (uint32_t i = 0; i < items->len; i++) {
        list->items[i] = value_of(act, items->items[i]);
    }
    list->len = items->len;
    return make(KIND_LIST, list);
}

static value_t make_dict(struct activation *act, const struct node *node)
{
    struct starlark *run = act->run;
    const struct block *items = &node->as.dict.items;
    struct table *table = table__new(run, items->len / 2);
    for (uint32_t i = 0; i < items->len; i += 2) {
        value_t key = value_of(act, items->items[i]), item = value_of(act, items->items[i + 1]);
        act->frame->place = node->as.dict.colons[i / 2];
        if (table__find(run, table, key) != NULL) {
            const struct text *text = value__repr(run, key);
            run__fail(run, "duplicate key: %.*s", (int)text->len, text->at);
        }
        table__set(run, table, key, item);
    }
    return make(KIND_DICT, table);
}

static value_t make_function(struct activation *act, const struct definition *definition)
{
    struct starlark *run = act->run;
    struct function *function = run__allocate(run, sizeof(*function));
    *function = (struct function){.definition = definition};
    function->defaults = run__allocate(run, definition->default_count * sizeof(value_t));
    function->outer = run__allocate(run, definition->outer_count * sizeof(struct cell *));
    for (uint32_t i = 0; i < definition->default_count; i++) {
        const struct node *standard = definition->parameters[definition->required + i].standard;
        function->defaults[i] = standard != NULL ? value_of(act, standard) : (value_t){0};
    }
    for (uint32_t i = 0; i < definition->outer_count; i++) {
        const struct capture *capture = &definition->outer[i];
        function->outer[i] = capture->from_outer ? act->outer[capture->slot] : cell_of(act->slots[capture->slot]);
    }
    return make(KIND_FUNCTION, function);
}

static void assign(struct activation *act, const struct node *target, value_t value);

static void unpack_sequence(struct activation *act, const struct block *targets, value_t value)
{
    struct starlark *run = act->run;
    struct iterator iterator;
    value_t item;
    if (!iterator__open(value, &iterator)) {
        run__fail(run, "got %s in sequence assignment", value__type(value));
    }
    /* Assigning to a target may change the sequence that is being read. */
    struct place place = act->frame->place;
    struct list *items = list__new(run, targets->len);
    while (iterator__next(run, &iterator, &item)) {
        run__spend(run, 1);
        list__append(run, items, item);
    }
    iterator__close(&iterator);
    if (items->len != targets->len) {
        run__fail(run, "too %s values to unpack (got %zu, want %u)", items->len > targets->len ? "many" : "few",
                  items->len, targets->len);
    }
    for (uint32_t i = 0; i < targets->len; i++) {
        act->frame->place = place;
        assign(act, targets->items[i], items->items[i]);
    }
    run__release(run, items->items, items->size * sizeof(value_t));
}

/* The caller has set the position for unpacking errors. */
static void assign(struct activation *act, const struct node *target, value_t value)
{
    struct starlark *run = act->run;
    switch ((enum node_type)target->type) {
    case NODE_LOCAL:
        act->slots[target->as.name.slot] = value;
        break;
    case NODE_CELL:
        cell_of(act->slots[target->as.name.slot])->value = value;
        break;
    case NODE_GLOBAL:
        run->globals[target->as.name.slot] = value;
        break;
    case NODE_LIST:
    case NODE_TUPLE:
        run__nest(run);
        unpack_sequence(act, &target->as.list, value);
        break;
    case NODE_INDEX: {
        value_t of = value_of(act, target->as.part.a), index = value_of(act, target->as.part.b);
        act->frame->place = target->place;
        value__set_index(run, of, index, value);
        break;
    }
    default: {
        value_t of = value_of(act, target->as.dot.of);
        act->frame->place = target->place;
        run__fail(run, "can't assign to .%.*s field of %s", (int)target->as.dot.name->len, target->as.dot.name->at,
                  value__type(of));
    }
    }
}

static void collect_items(struct activation *act, const struct node *node, uint32_t at, value_t into)
{
    struct starlark *run = act->run;
    run__nest(run);
    if (at == node->as.comprehension.clause_count) {
        if (into.kind == KIND_LIST) {
            list__append(run, as_list(into), value_of(act, node->as.comprehension.item));
            return;
        }
        value_t key = value_of(act, node->as.comprehension.key), item = value_of(act, node->as.comprehension.item);
        act->frame->place = node->place;
        table__set(run, as_table(into), key, item);
        return;
    }
    const struct clause *clause = &node->as.comprehension.clauses[at];
    value_t value = value_of(act, clause->value), item;
    if (clause->target == NULL) {
        if (value__true(value)) {
            collect_items(act, node, at + 1, into);
        }
        return;
    }
    struct iterator iterator;
    act->frame->place = clause->place;
    if (!iterator__open(value, &iterator)) {
        run__fail(run, "%s value is not iterable", value__type(value));
    }
    while (iterator__next(run, &iterator, &item)) {
        run__spend(run, 1);
        act->frame->place = clause->place;
        assign(act, clause->target, item);
        collect_items(act, node, at + 1, into);
    }
    iterator__close(&iterator);
}

static value_t evaluate_comprehension(struct activation *act, const struct node *node)
{
    value_t made = node->as.comprehension.key == NULL ? make(KIND_LIST, list__new(act->run, 0))
                                                      : make(KIND_DICT, table__new(act->run, 0));
    collect_items(act, node, 0, made);
    return made;
}

/* Appends *list and **dict after the plain arguments in `values` and `names`. */
static void add_arguments(struct activation *act, const struct node *node, struct list *values, struct list *names)
{
    struct starlark *run = act->run;
    const uint32_t named = node->as.call.named, count = node->as.call.arguments.len - named;
    for (uint32_t i = 0; i < count; i++) {
        list__append(run, values, value_of(act, node->as.call.arguments.items[i]));
    }
    struct list *by_name = list__new(run, 0);
    for (uint32_t i = 0; i < named; i++) {
        list__append(run, by_name, value_of(act, node->as.call.arguments.items[count + i]));
        list__append(run, names, make(KIND_STRING, node->as.call.names[i]));
    }
    if (node->as.call.list != NULL) {
        value_t list = value_of(act, node->as.call.list);
        struct iterator iterator;
        act->frame->place = node->place;
        if (!iterator__open(list, &iterator)) {
            run__fail(run, "argument after * must be iterable, not %s", value__type(list));
        }
        iterator__close(&iterator);
        list__extend(run, values, list);
    }
    if (node->as.call.dict != NULL) {
        value_t dict = value_of(act, node->as.call.dict);
        const struct entry *entry;
        act->frame->place = node->place;
        if (dict.kind != KIND_DICT) {
            run__fail(run, "argument after ** must be a mapping, not %s", value__type(dict));
        }
        for (size_t at = 0; (entry = table__next(as_table(dict), &at)) != NULL;) {
            if (entry->key.kind != KIND_STRING) {
                run__fail(run, "keywords must be strings, not %s", value__type(entry->key));
            }
            list__append(run, names, entry->key);
            list__append(run, by_name, entry->item);
        }
    }
    list__extend(run, values, make(KIND_LIST, by_name));
}

static value_t call_with_lists(struct activation *act, const struct node *node, value_t function)
{
    struct starlark *run = act->run;
    struct list *values = list__new(run, 0), *names = list__new(run, 0);
    add_arguments(act, node, values, names);
    struct text **texts = run__allocate(run, names->len * sizeof(struct text *));
    for (size_t i = 0; i < names->len; i++) {
        texts[i] = as_text(names->items[i]);
    }
    const struct arguments arguments = {
        .values = values->items, .count = values->len - names->len, .named = names->len, .names = texts};
    act->frame->place = node->place;
    return value__call(run, function, &arguments);
}

/* Returns the built-in method of this value that `node` names, or NULL. */
static const struct method *method_of(const struct node *node, value_t of)
{
    switch ((enum kind)of.kind) {
    case KIND_STRING:
        return node->as.dot.methods[0];
    case KIND_BYTES:
        return node->as.dot.methods[1];
    case KIND_LIST:
        return node->as.dot.methods[2];
    case KIND_DICT:
        return node->as.dot.methods[3];
    case KIND_SET:
        return node->as.dot.methods[4];
    default:
        return NULL;
    }
}

static value_t evaluate_field(struct activation *act, const struct node *node, value_t of)
{
    value_t value;
    act->frame->place = node->place;
    if (!value__field(act->run, of, node->as.dot.name, &value)) {
        value__no_field(act->run, of, node->as.dot.name);
    }
    return value;
}

static value_t evaluate_call(struct activation *act, const struct node *node)
{
    struct starlark *run = act->run;
    const struct node *callee = node->as.call.function;
    const struct method *method = NULL;
    value_t function;
    run__spend(run, 1);
    if (callee->type == NODE_DOT) {
        /* A method is called without creating a bound method first. */
        function = value_of(act, callee->as.dot.of);
        method = method_of(callee, function);
        if (method == NULL) {
            function = evaluate_field(act, callee, function);
        }
    } else {
        function = value_of(act, callee);
    }
    if (node->as.call.list != NULL || node->as.call.dict != NULL) {
        if (method != NULL) {
            function = evaluate_field(act, callee, function);
        }
        return call_with_lists(act, node, function);
    }
    const uint32_t len = node->as.call.arguments.len;
    uint32_t size = len;
    const struct definition *definition = NULL;
    if (function.kind == KIND_FUNCTION && method == NULL) {
        definition = ((const struct function *)function.as.at)->definition;
        if (len == definition->required && definition->slot_count >= len && node->as.call.named == 0 &&
            definition__parameter_count(definition) == len) {
            size = definition->slot_count;
        } else {
            definition = NULL;
        }
    }
    value_t *const before = run->stack;
    value_t *values = before;
    if ((size_t)(run->stack_limit - before) >= size) {
        run->stack += size;
    } else {
        values = run__allocate(run, size * sizeof(value_t));
    }
    for (uint32_t i = 0; i < len; i++) {
        values[i] = value_of(act, node->as.call.arguments.items[i]);
    }
    act->frame->place = node->place;
    value_t result;
    if (definition != NULL) {
        /* The arguments are already in the slots of the function's variables. */
        struct frame frame = {.up = act->frame, .name = definition->name, .place = definition->place};
        result = evaluate__function(run, function.as.at, values, &frame);
    } else {
        const struct arguments arguments = {.values = values,
                                            .count = len - node->as.call.named,
                                            .named = node->as.call.named,
                                            .names = node->as.call.names};
        if (method != NULL) {
            const struct builtin builtin = {.name = method->name, .call = method->call};
            result = builtin__call(run, &builtin, function, &arguments);
        } else {
            result = value__call(run, function, &arguments);
        }
    }
    run->stack = before;
    return result;
}

static value_t evaluate_slice(struct activation *act, const struct node *node)
{
    value_t parts[4] = {0};
    struct node *const nodes[] = {node->as.part.a, node->as.part.b, node->as.part.c, node->as.part.d};
    for (size_t i = 0; i < 4; i++) {
        parts[i] = nodes[i] != NULL ? value_of(act, nodes[i]) : make_none();
    }
    act->frame->place = node->place;
    return value__slice(act->run, parts[0], parts[1], parts[2], parts[3]);
}

static value_t evaluate(struct activation *act, const struct node *node)
{
    run__nest(act->run);
    switch ((enum node_type)node->type) {
    case NODE_CONSTANT:
        return node->as.constant;
    case NODE_LOCAL:
    case NODE_CELL:
    case NODE_OUTER:
    case NODE_GLOBAL:
        return load_variable(act, node);
    case NODE_LIST:
    case NODE_TUPLE:
        return make_list(act, node);
    case NODE_DICT:
        return make_dict(act, node);
    case NODE_COMPREHENSION:
        return evaluate_comprehension(act, node);
    case NODE_LAMBDA:
        return make_function(act, node->as.function.definition);
    case NODE_UNARY: {
        value_t value = value_of(act, node->as.part.a);
        act->frame->place = node->place;
        return value__unary(act->run, (char)node->operation, value);
    }
    case NODE_NOT:
        return make_bool(!value__true(value_of(act, node->as.part.a)));
    case NODE_BINARY:
        return evaluate_binary(act, node);
    case NODE_AND:
    case NODE_OR: {
        value_t value = value_of(act, node->as.part.a);
        return value__true(value) == (node->type == NODE_OR) ? value : value_of(act, node->as.part.b);
    }
    case NODE_CONDITIONAL:
        return value_of(act, value__true(value_of(act, node->as.part.a)) ? node->as.part.b : node->as.part.c);
    case NODE_CALL:
        return evaluate_call(act, node);
    case NODE_DOT:
        return evaluate_field(act, node, value_of(act, node->as.dot.of));
    case NODE_INDEX: {
        value_t of = value_of(act, node->as.part.a), index = value_of(act, node->as.part.b);
        act->frame->place = node->place;
        return value__index(act->run, of, index);
    }
    default:
        return evaluate_slice(act, node);
    }
}

static void assign_operator(struct activation *act, const struct node *node)
{
    struct starlark *run = act->run;
    const struct node *target = node->as.part.a;
    value_t of = {0}, index = {0}, before;
    if (target->type == NODE_INDEX) {
        of = value_of(act, target->as.part.a);
        index = value_of(act, target->as.part.b);
        act->frame->place = target->place;
        before = value__index(run, of, index);
    } else {
        before = value_of(act, target);
    }
    value_t operand = value_of(act, node->as.part.b), after;
    act->frame->place = node->place;
    if (before.kind != KIND_INT || operand.kind != KIND_INT || node->operation != OPERATOR_ADD ||
        ckd_add(&after.as.number, before.as.number, operand.as.number)) {
        after = value__assign_binary(run, node->operation, before, operand);
    } else {
        after.kind = KIND_INT;
    }
    if (target->type == NODE_INDEX) {
        act->frame->place = target->place;
        value__set_index(run, of, index, after);
    } else {
        assign(act, target, after);
    }
}

static enum flow run_for(struct activation *act, const struct node *node)
{
    struct starlark *run = act->run;
    value_t over = value_of(act, node->as.compound.value), item;
    struct iterator iterator;
    enum flow flow = FLOW_NEXT;
    act->frame->place = node->place;
    if (!iterator__open(over, &iterator)) {
        run__fail(run, "%s value is not iterable", value__type(over));
    }
    while (iterator__next(run, &iterator, &item)) {
        const struct node *target = node->as.compound.target;
        run__spend(run, 1);
        if (target->type == NODE_LOCAL) {
            act->slots[target->as.name.slot] = item;
        } else {
            act->frame->place = node->place;
            assign(act, target, item);
        }
        flow = run_block(act, &node->as.compound.body);
        if (flow == FLOW_BREAK || flow == FLOW_RETURN) {
            break;
        }
    }
    iterator__close(&iterator);
    return flow == FLOW_RETURN ? FLOW_RETURN : FLOW_NEXT;
}

static enum flow run_statement(struct activation *act, const struct node *node)
{
    switch ((enum node_type)node->type) {
    case NODE_EXPRESSION:
        value_of(act, node->as.part.a);
        return FLOW_NEXT;
    case NODE_ASSIGN: {
        value_t value = value_of(act, node->as.part.b);
        act->frame->place = node->place;
        assign(act, node->as.part.a, value);
        return FLOW_NEXT;
    }
    case NODE_ASSIGN_OPERATOR:
        assign_operator(act, node);
        return FLOW_NEXT;
    case NODE_IF:
        return run_block(act, value__true(value_of(act, node->as.compound.value)) ? &node->as.compound.body
                                                                                  : &node->as.compound.otherwise);
    case NODE_FOR:
        return run_for(act, node);
    case NODE_DEF: {
        /* The function may refer to itself by name, so the variable exists before the value. */
        value_t function = make_function(act, node->as.function.definition);
        assign(act, node->as.function.target, function);
        return FLOW_NEXT;
    }
    case NODE_RETURN:
        act->result = node->as.part.a != NULL ? value_of(act, node->as.part.a) : make_none();
        return FLOW_RETURN;
    case NODE_BREAK:
        return FLOW_BREAK;
    case NODE_CONTINUE:
        return FLOW_CONTINUE;
    case NODE_LOAD:
        act->frame->place = node->place;
        run__fail(act->run, "load not implemented by this application");
    default:
        return FLOW_NEXT;
    }
}

static enum flow run_block(struct activation *act, const struct block *block)
{
    run__nest(act->run);
    for (uint32_t i = 0; i < block->len; i++) {
        run__spend(act->run, 1);
        enum flow flow = run_statement(act, block->items[i]);
        if (flow != FLOW_NEXT) {
            return flow;
        }
    }
    return FLOW_NEXT;
}

/* `slots` begins with the parameters and has space for all variables. `frame` has not been entered yet. */
value_t evaluate__function(struct starlark *run, const struct function *function, value_t *slots, struct frame *frame)
{
    const struct definition *definition = function->definition;
    struct activation act = {
        .run = run, .slots = slots, .outer = function->outer, .frame = frame, .result = make_none()};
    run__nest(run);
    run->frame = frame;
    if (run->active[definition->number]) {
        run__fail(run, "function %s called recursively", definition->name);
    }
    run->active[definition->number] = 1;
    for (uint32_t i = definition__parameter_count(definition); i < definition->slot_count; i++) {
        slots[i].kind = KIND_UNBOUND;
    }
    for (uint32_t i = 0; i < definition->cell_count; i++) {
        struct cell *cell = run__allocate(run, sizeof(*cell));
        cell->value = slots[definition->cells[i]];
        slots[definition->cells[i]] = make(KIND_CELL, cell);
    }
    run_block(&act, &definition->body);
    run->active[definition->number] = 0;
    run->frame = frame->up;
    return act.result;
}
