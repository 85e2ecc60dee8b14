import type { Page } from "playwright-core";
import { expect } from "vitest";

export const getScroll = (page: Page) => page.evaluate<number>("scrollY");

export async function expectInView(page: Page, selector: string): Promise<void> {
  const { y, height } = (await page.locator(selector).first().boundingBox())!;
  expect(y).toBeGreaterThanOrEqual(0);
  expect(y + height).toBeLessThanOrEqual(page.viewportSize()!.height);
}

export async function scroll(page: Page, y: number): Promise<void> {
  await page.evaluate(`new Promise((resolve) => {
    addEventListener("scrollend", () => resolve(), { once: true });
    scrollTo(0, ${y});
  })`);
}
