/* Warnings for the user who waits for an operation. They are a list in its metadata (OPERATION_WARNINGS_KEY). */
#ifndef COVEY_SERVER_OPERATIONS_WARN_H
#define COVEY_SERVER_OPERATIONS_WARN_H

struct op;

/* Adds complete sentences, unless the operation has them already. For run functions and their branches. */
void op_warn(struct op *op, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

#endif
