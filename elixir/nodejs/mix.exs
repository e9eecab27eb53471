defmodule NodeJS.MixProject do
  use Mix.Project

  # Replaces the `nodejs` package for libraries that depend on it.
  def project do
    [
      app: :nodejs,
      version: "3.1.4",
      description: "The interface of elixir-nodejs on Tsunagi.JS.",
      elixir: "~> 1.14",
      deps: deps(Mix.Project.config()[:deps] || []),
      elixirc_options: [no_warn_undefined: [Tsunagi.JS]]
    ]
  end

  # Mix evaluates this file in the context of the parent project. If that project depends on `tsunagi` directly, it may
  # use another source, such as Git.
  defp deps(of_application) do
    if Enum.any?(of_application, &(elem(&1, 0) == :tsunagi)), do: [], else: [{:tsunagi, path: ".."}]
  end

  def application do
    [extra_applications: [:logger]]
  end
end
