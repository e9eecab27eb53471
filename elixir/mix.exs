defmodule Tsunagi.MixProject do
  use Mix.Project

  def project do
    [
      app: :tsunagi,
      version: "0.5.0",
      description: "Calls JavaScript functions, npm packages and Node.js services from Elixir.",
      elixir: "~> 1.14",
      # Applications need none. Where they have `:telemetry` or `Jason`, these are used.
      deps: [],
      package: [
        licenses: ["MIT"],
        links: links(System.get_env("GITHUB_REPOSITORY")),
        files: ["lib", "nodejs", "priv", "mix.exs", "README.md", "LICENSE"]
      ],
      elixirc_paths: elixirc_paths(Mix.env() == :test or Application.get_env(:tsunagi, :nodejs) == true),
      # The tests use those of the machine, and implement their protocols.
      prune_code_paths: Mix.env() != :test,
      consolidate_protocols: Mix.env() != :test
    ]
  end

  # The workflow that publishes the package knows where its source is.
  defp links(nil), do: %{}
  defp links(repository), do: %{"GitHub" => "https://github.com/#{repository}"}

  # The folder `nodejs` is also a project of its own, for libraries that depend on a package of that name.
  defp elixirc_paths(true), do: ["lib", "nodejs/lib"]
  defp elixirc_paths(false), do: ["lib"]

  def application do
    [extra_applications: [:logger]]
  end
end
