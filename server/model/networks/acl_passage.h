/* Whether ACLs let clients outside a network open a connection to a port of an instance. Pure. */
#ifndef COVEY_SERVER_MODEL_ACL_PASSAGE_H
#define COVEY_SERVER_MODEL_ACL_PASSAGE_H

#include "acl_rules.h"

struct acl_filter { /* the valid ACLs that apply together; without any, everything passes */
    const Covey__V1__NetworkAcl **acls;
    size_t count;
    bool allows_by_default;
};

enum acl_clients { ACL_ALL_CLIENTS, ACL_SOME_CLIENTS, ACL_NO_CLIENTS };

struct acl_passage {
    enum acl_clients admits;
    /* Only with ACL_NO_CLIENTS: the ACL with a rule that `is_denied` refers to, or else one that could get a rule. */
    const char *acl;
    bool is_denied; /* a rule drops or rejects the connection; otherwise none allows it */
};
struct acl_passage acl_passage_find(const struct acl_filter *filter, const char *protocol, const char *address,
                                    int port);

#endif
