/* Binds covey.v1.Acme and covey.internal.v1.AcmeMembers, and follows the `acme.*` keys. */
#include "acme.h"

#include "server/cluster/noun.h"
#include "server/services/config/watch.h"
#include <stdcountof.h>

static void apply_settings(const struct settings *values)
{
    if (settings_get(values, "acme.domain") == NULL) {
        acme__remove_certificate();
    }
    acme__settings_changed();
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding public_bindings[] = {
        RPC_METHOD(Api_Acme, GetAcmeState, acme__get_state),
        RPC_METHOD(Api_Acme, RenewAcmeCertificate, acme__renew),
        RPC_METHOD(Api_Acme, AnswerAcmeChallenge, acme__answer_challenge),
    };
    static const struct rpc_binding member_bindings[] = {
        RPC_METHOD(Internal_AcmeMembers, InstallCertificate, acme__install_certificate),
        RPC_METHOD(Internal_AcmeMembers, ServeChallenges, acme__set_challenges),
    };
    static const struct config_watcher watcher = {
        .prefix = "acme.", .check = acme__check_settings, .changed = apply_settings};
    rpc_bind("covey.v1.Acme", public_bindings, countof(public_bindings), NULL);
    rpc_bind("covey.internal.v1.AcmeMembers", member_bindings, countof(member_bindings), NULL);
    config_watch(&watcher);
    acme__load_certificate();
    acme__schedule();
}

const struct noun acme_noun = {.bind = bind_methods};
