<script setup>
// Renders a Mermaid diagram in the browser. The prebuilt script is loaded on demand, because bundling it is slow.
import scriptUrl from "@mermaid-js/tiny/dist/mermaid.tiny.js?url";
import { useData } from "vitepress";
import { onMounted, ref, useId, watch } from "vue";

const { source } = defineProps({ source: String });
const { isDark } = useData();
const id = useId();
const svg = ref("");

async function render() {
  window.mermaid.initialize({ startOnLoad: false, theme: isDark.value ? "dark" : "neutral" });
  svg.value = (await window.mermaid.render(`${id}-${isDark.value}`, source)).svg;
}

const onload = () => watch(isDark, render, { immediate: true });

onMounted(() => {
  if (window.mermaid) onload();
  else
    document.head.append(
      Object.assign(document.createElement("script"), { src: scriptUrl, onload }),
    );
});
</script>

<template>
  <div v-if="svg" v-html="svg" />
  <pre v-else>{{ source }}</pre>
</template>
