import js from "@eslint/js";
import typescript from "typescript-eslint";

export default typescript.config(js.configs.recommended, ...typescript.configs.recommended, {
  languageOptions: {
    globals: {
      process: "readonly",
      console: "readonly",
      document: "readonly",
      fetch: "readonly",
      performance: "readonly",
      URL: "readonly",
      WebSocket: "readonly",
    },
  },
  rules: {
    "max-len": ["error", { code: 120 }],
    // Users' text must stay text.
    "no-restricted-syntax": [
      "error",
      { selector: "JSXAttribute[name.name='dangerouslySetInnerHTML']", message: "Render text instead of markup." },
      { selector: "MemberExpression[property.name=/^(inner|outer)HTML$/]", message: "Render text instead of markup." },
    ],
  },
});
