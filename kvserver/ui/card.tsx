import type { ComponentChildren } from "preact";

interface CardProps {
  readonly title: string;
  /** Shown next to the title. */
  readonly note?: ComponentChildren;
  readonly class?: string;
  readonly children: ComponentChildren;
}

export function Card({ title, note, class: className = "", children }: CardProps) {
  return (
    <section class={`card ${className}`} aria-label={title}>
      <div class="card-title">
        <h2>{title}</h2>
        {note && <small>{note}</small>}
      </div>
      {children}
    </section>
  );
}
