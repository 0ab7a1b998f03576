/* The handlers of covey.v1.Oidc for browsers: the authorization code flow with PKCE. They block. */
#ifndef COVEY_SERVER_OIDC_BROWSER_H
#define COVEY_SERVER_OIDC_BROWSER_H

#include "covey/v1/oidc.rpc.h"

Api_Oidc_BeginLogin oidc__begin_login;
Api_Oidc_FinishLogin oidc__finish_login;
Api_Oidc_Logout oidc__logout;

#endif
