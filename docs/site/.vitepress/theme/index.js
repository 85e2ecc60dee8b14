import DefaultTheme from "vitepress/theme-without-fonts";
import Diagram from "./Diagram.vue";
// oxlint-disable-next-line import/no-unassigned-import
import "./style.css";

export default {
  extends: DefaultTheme,
  enhanceApp: ({ app }) => void app.component("Diagram", Diagram),
};
