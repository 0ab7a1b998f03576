/* PRAGMA statements in `covey admin sql`. Pure. */
#ifndef COVEY_SERVER_DAEMON_PRAGMAS_H
#define COVEY_SERVER_DAEMON_PRAGMAS_H

/* Skips blanks, semicolons and comments, and returns the start of the statement. */
const char *sql_skip_comments(const char *text);
/* Returns whether the statement is a PRAGMA query, which returns rows. */
bool pragma_asks(const char *text);
/* Returns whether the statement sets foreign key checking; *on receives the new value. */
bool pragma_sets_foreign_keys(const char *text, bool *on);

#endif
