/** Which values of configuration keys stay off the screen. The API masks only the secrets that it knows. */

/** Stands for a secret, as in the API's backup targets and receivers of alerts. */
export const HIDDEN = "(hidden)";

const KEYS = /^(acme\.provider\.environment|alerts\.receiver\..+\.url|backups\.unconfirmed_restore)$/;
/** For the last part of a key, which can also be the name of a user's variable. */
const NAMES = /passw|passphrase|secret|token(?!s$|_expiry)|hmac|credential|apikey|(^|_)(key|pass|pwd)$/i;
const PUBLIC_NAMES = ["access_key", "public_key"];
/** A password in a URL, a private key, or an assignment in a script or in cloud-init's data. */
const VALUES = /^[^\s/]+:[^\s/]*@|\/\/[^\s/]*:[^\s/]*@|PRIVATE KEY-----|(passw|secret|token)\w{0,40}["']? ?[=:]/i;

export function isSecretKey(key: string): boolean {
  const name = key.slice(key.lastIndexOf(".") + 1);
  return KEYS.test(key) || (NAMES.test(name) && !PUBLIC_NAMES.includes(name));
}

export function isSecret(key: string, value: string): boolean {
  return value !== "" && (isSecretKey(key) || VALUES.test(value));
}

/** For an assignment KEY=VALUE in a command line. */
export function maskAssignment(text: string): string {
  const [, key = "", value = ""] = /^([^=]*)=(.*)$/s.exec(text) ?? [];
  return isSecret(key, value) ? `${key}=${HIDDEN}` : text;
}
