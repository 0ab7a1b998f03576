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
    // Users' text must stay text, and the keyboard must reach everything that reacts to a click.
    "no-restricted-syntax": [
      "error",
      { selector: "JSXAttribute[name.name='dangerouslySetInnerHTML']", message: "Render text instead of markup." },
      { selector: "MemberExpression[property.name=/^(inner|outer)HTML$/]", message: "Render text instead of markup." },
      {
        selector: "JSXOpeningElement[name.name!='button'] > JSXAttribute[name.name='onClick']",
        message: "Use a button or a link.",
      },
    ],
  },
});
