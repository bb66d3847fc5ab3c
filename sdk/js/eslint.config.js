import ts from "typescript-eslint";

export default ts.config(
  { ignores: ["dist", "dist.new", "build", ".build", "fixtures"] },
  ...ts.configs.recommendedTypeChecked,
  {
    languageOptions: { parserOptions: { project: "./tsconfig.test.json" } },
    rules: {
      "@typescript-eslint/no-unused-vars": ["error", { argsIgnorePattern: "^_", varsIgnorePattern: "^_" }],
      "@typescript-eslint/prefer-promise-reject-errors": "off", // the reason of an AbortSignal is whatever its owner gave
      "@typescript-eslint/only-throw-error": "off",
    },
  },
  { files: ["*.js", "src/*.mjs", "examples/**"], ...ts.configs.disableTypeChecked },
  // node:test waits for its tests by itself.
  {
    files: ["test/*.ts"],
    rules: {
      "@typescript-eslint/no-floating-promises": [
        "error",
        {
          allowForKnownSafeCalls: [
            { from: "package", name: ["test", "before", "after"], package: "node:test" },
          ],
        },
      ],
    },
  },
);
