/* Logins of web browsers: covey.v1.Logins. */
#ifndef COVEY_SERVER_AUTH_LOGINS_H
#define COVEY_SERVER_AUTH_LOGINS_H

void logins_bind(void);

#endif
