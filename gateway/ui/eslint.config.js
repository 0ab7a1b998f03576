import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import hooks from "eslint-plugin-react-hooks";
import typescript from "typescript-eslint";

const everywhere = {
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
};

const withTypes = {
  files: ["src/**/*.{ts,tsx}"],
  languageOptions: { parserOptions: { projectService: true } },
  plugins: { "react-hooks": hooks },
  rules: {
    "@typescript-eslint/await-thenable": "error",
    "@typescript-eslint/no-floating-promises": "error",
    "@typescript-eslint/no-misused-promises": "error",
    "react-hooks/exhaustive-deps": "error",
    "react-hooks/rules-of-hooks": "error",
  },
};

export default defineConfig(
  { ignores: ["build"] },
  js.configs.recommended,
  typescript.configs.recommended,
  everywhere,
  withTypes,
);
